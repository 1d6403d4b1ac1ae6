# The manual as a site: `./dev docs`. hooks.py selects the files, and takes the navigation from docs/README.md.
site_name: pg-appliance
docs_dir: ..
site_dir: ../../dist/docs
use_directory_urls: false
hooks: [hooks.py]
theme:
  name: readthedocs
  highlightjs: false  # it would be loaded from another host
extra_css: [docs/site/style.css]
markdown_extensions:
  - sane_lists
  - toc: {permalink: true}
validation:
  links:
    not_found: warn
    anchors: warn
    absolute_links: warn
    unrecognized_links: warn
not_in_nav: |
  /docs/decisions/0*.md
  /appliance/features/
  /tests/
