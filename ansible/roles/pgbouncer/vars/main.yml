---
pgbouncer_tracked: >-
  {{ pgbouncer_text.stdout | d('') | regex_findall('(?m)^track_extra_parameters = (.*)') | join }}
pgbouncer_tracks: "{{ pgbouncer_tracked != '' }}"
pgbouncer_tracking: "(?m)^track_extra_parameters.*{{ pgbouncer_tracked.split()[-1:] | join | regex_escape }}"
