#!/bin/sh
# Install this directory's node.yml and certificates, and build PostgreSQL's two modules. Written by `appliance init`.
# usage: sh install.sh [PATH_OF_NODE_YML]
# It can be repeated, and never replaces a file that has other content.
set -eu
umask 022
unit=@UNIT@
config=${1:-/etc/$unit/node.yml}
state=@STATE_DIR@
here=$(dirname -- "$0")

die() { printf 'install.sh: %s\n' "$*" >&2; exit 1; }

# Root does not write into a directory that another user controls: it opens the source, and that user writes the copy.
as_user() {
    if [ "$(id -u)" = 0 ]; then setpriv --reuid "$user" --regid "$group" --init-groups "$@"; else "$@"; fi
}

check() {
    [ ! -e "$2" ] || cmp -s "$1" "$2" || die "$2 exists with other content; nothing was changed. Move it away first"
}

check "$here/node.yml" "$config"
for name in ca.crt node.crt node.key; do
    [ -s "$here/tls/$name" ] || die "$here/tls/$name is missing; copy the whole directory again"
done
for file in "$here"/tls/*; do check "$file" "$state/tls/${file##*/}"; done

# The rest of the check needs the installed files, so it runs again at the end.
if appliance node --config "$here/node.yml" --check 2>&1 | grep -E ' appliance(@[^ ]+)?\.service' >&2; then
    die "this node collides with another cluster on this host; nothing was changed"
fi

user=$(id -un)
if [ "$(id -u)" = 0 ]; then
    user=@USER@
    if [ "$unit" != appliance ]; then
        id "$user" >/dev/null 2>&1 || useradd --system --user-group --home-dir "$state" --shell /usr/sbin/nologin "$user"
    elif ! id postgres >/dev/null 2>&1; then
        grep -q '^role: witness' "$here/node.yml" || die "there is no user postgres; install PostgreSQL first"
        user=nobody
        echo "install.sh: there is no user postgres; set User=nobody in the systemd unit" >&2
    fi
fi
group=$(id -g "$user")

[ -d "$state" ] || install -d -m 700 -o "$user" -g "$group" "$state"
as_user test -w "$state" || die "user $user cannot write to $state; make $user its owner, and open its parents"
as_user install -d -m 700 "$state/tls"
for file in "$here"/tls/*; do
    case $file in *.key) mask=077 ;; *) mask=022 ;; esac
    # shellcheck disable=SC2016 # the inner shell expands them
    as_user sh -c 'umask "$1" && rm -f "$2.new" && cat >"$2.new" && mv "$2.new" "$2"' sh \
        "$mask" "$state/tls/${file##*/}" <"$file"
done
install -D -m 644 "$here/node.yml" "$config.new"
mv "$config.new" "$config"
if [ "$unit" != appliance ] && [ -w /etc/logrotate.d ] && [ ! -e "/etc/logrotate.d/$unit" ]; then
    printf '%s\n' "\"$state/postgres.log\" {" "su $user $(id -gn "$user")" daily 'rotate 14' copytruncate compress \
        delaycompress missingok notifempty '}' >"/etc/logrotate.d/$unit"
fi
printf 'installed %s and %s\n' "$config" "$state/tls"

if ! command -v appliance >/dev/null; then
    echo "install.sh: appliance is not in PATH; install it, and run this script again to build the modules" >&2
    exit 0
fi
appliance node --config "$config" --check
! grep -q '^role: witness' "$config" || exit 0

# A package may have brought the modules. Otherwise they are compiled, for which root installs what is missing.
if ! appliance commit-wait build --download-headers 2>/dev/null; then
    if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
        apt-get -qq update || true
        DEBIAN_FRONTEND=noninteractive apt-get -qq install --yes --no-install-recommends gcc libc6-dev || true
    elif [ "$(id -u)" = 0 ] && command -v dnf >/dev/null; then
        # The headers of exactly the installed version, so that dnf does not update a running server.
        rpm -qa --queryformat '%{NAME}-%{VERSION}-%{RELEASE}\n' 'postgresql*-server' | sed 's/-server-/-devel-/' |
            xargs dnf --quiet install --assumeyes gcc || true
    fi
    appliance commit-wait build --download-headers || die "fix that, and run this script again"
fi
