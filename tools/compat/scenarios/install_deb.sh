# What a person types on a bare Debian, and what an upgrade leaves. It runs in the container that install-deb makes.
failed=0
step() { # WHAT COMMAND...
  local what=$1 output
  shift
  if output=$("$@" 2>&1); then
    echo "ok install-deb: $what"
  else
    echo "FAILED install-deb: $what: $output"
    failed=$((failed + 1))
  fi
}
same() { [ "$1" = "$2" ] || { echo "expected $2, got $1"; return 1; }; }
typed() { bash -o pipefail -ec "$1"; }

begun=$SECONDS
# Five commands of a newcomer.
step "the package is installed" typed 'apt-get install -y /test/broker.deb'
step "the service runs, and tools see it" typed 'brokerctl cluster --wait 30'
step "records are written" typed 'seq 1 10 | brokerctl produce greetings'
step "and read" typed '[ "$(brokerctl consume greetings --from beginning --count 10 | wc -l)" = 10 ]'
step "topics are listed" typed 'brokerctl topic list | grep greetings'
step "schema workers run in the service's sandbox" typed 'echo {} | brokerctl schema register greetings-value - --type json'
step "all that within a minute" test $((SECONDS - begun)) -lt 60

step "it is enabled, as Debian does it" same "$(systemctl is-enabled broker)" enabled
step "it has an account of its own" same "$(stat -c %U /var/lib/broker)" broker
step "it restarts with what it had" typed 'systemctl restart broker && [ "$(brokerctl consume greetings --from beginning --count 10 | wc -l)" = 10 ]'
step "manual pages are there" typed 'ls /usr/share/man/man1/broker.1.gz /usr/share/man/man1/brokerctl.1.gz /usr/share/man/man1/bench.1.gz || grep -rq "path-exclude.*/man" /etc/dpkg'
step "so are the docs that messages point to" typed 'grep -aohE "docs/[a-z-]+\.md" /usr/bin/broker /usr/bin/brokerctl | (cd /usr/share/doc/broker && xargs ls)'
step "removed, it leaves its data and its settings" typed 'apt-get remove -y broker && [ -d /var/lib/broker/topics ] && [ -f /etc/broker/broker.toml ] && ! systemctl is-active broker'
step "purged, it leaves its data" typed 'apt-get purge -y broker && [ -d /var/lib/broker/topics ] && [ ! -e /etc/broker/broker.toml ]'
rm -rf /var/lib/broker

step "the released build is installed" typed 'apt-get install -y /test/old.deb'
step "and has records" typed '/test/brokerctl cluster --wait 30 && seq 1 1000 | /test/brokerctl produce orders'
printf '\n# by the administrator\nnum_partitions = 2\n' >> /etc/broker/broker.toml
step "the new package takes its place" typed 'DEBIAN_FRONTEND=noninteractive apt-get install -y /test/broker.deb && brokerctl cluster --wait 30'
step "with the new program" typed '[ "$(readlink /proc/$(systemctl show -p MainPID --value broker)/exe)" = /usr/bin/broker ]'
step "with all records" typed 'brokerctl consume orders --from beginning --count 1000 | sort -n | cmp - <(seq 1 1000)'
step "and with the administrator's settings" grep -q 'by the administrator' /etc/broker/broker.toml

echo "$(journalctl -u broker --no-pager 2>/dev/null | grep -c panicked) panics in the journal"
[ $failed = 0 ] && echo "all steps are done"
