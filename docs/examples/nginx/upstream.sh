#!/bin/sh
# Writes the instances on its input as the servers of an upstream of nginx, and returns when nginx uses them.
#
#   quorate watch web --exec 'upstream.sh /etc/nginx/web.servers /run/nginx.pid'
#
# Further arguments are options for nginx, such as `-c FILE`. Needs jq and pgrep.
set -eu
servers=$1 pid_file=$2
shift 2

# nginx refuses an upstream without servers, and a weight of 0.
jq -r '[.instances[] | select(.weight > 0) | .weight as $weight | .endpoints[0] | select(.protocol != "no-port")
        | (if .address | contains(":") then "[\(.address)]" else .address end) as $host
        | "server \($host):\(.port) weight=\($weight);"]
       | if . == [] then "server 127.0.0.1:9 down;" else .[] end' >"$servers.new"
[ ! -e "$servers" ] || cp "$servers" "$servers.old"
mv "$servers.new" "$servers"
# An invalid file, such as one with an unknown host name, would prevent the next start of nginx.
if ! nginx -q -t "$@"; then
    [ ! -e "$servers.old" ] || mv "$servers.old" "$servers"
    exit 1
fi

# If nginx does not run, it reads the file when it starts.
master=$(cat "$pid_file" 2>/dev/null) && [ -d "/proc/${master:-none}" ] || exit 0
accepting() { pgrep -P "$master" -f '^nginx: worker process *$' || true; }
old=$(accepting)
# The signal only starts the reload. It is complete when no old worker accepts connections any more.
kill -HUP "$master"
while [ -n "$old" ] && accepting | grep -qxF "$old"; do sleep 0.05; done
