# The tests that go-zookeeper's authors wrote, from its module. They start servers by a script of ZooKeeper's, in whose place bin/zkServer.sh starts brokers. Sourced by run.

# They skip reconfig by themselves. The connection of a killed broker stays open for a moment longer than that of a Java process, and what is sent then fails, which
# TestIntegration_DNSHostProviderReconnect does not allow for.
GO_WITHOUT=TestIntegration_DNSHostProviderReconnect

# go_zookeeper [TESTS]: those that a regular expression names, or all.
go_zookeeper() {
  need go
  local status=0 log=$scratch/go-zookeeper.log
  (cd "$here/go" && online go test -c -o "$WORK/go-zookeeper" github.com/go-zookeeper/zk)
  (umask 077; head -c 32 /dev/urandom | base64 >"$scratch/secret")
  ZOOKEEPER_BIN_PATH=$here/bin BROKER_BIN=$(broker_binary) CLUSTER_SECRET=$scratch/secret TMPDIR=$scratch \
    timeout 600 "$WORK/go-zookeeper" -test.v -test.timeout 9m -test.run "${1:-.}" -test.skip "$GO_WITHOUT" >"$log" 2>&1 || status=$?
  [ $status = 0 ] || tail -n 200 "$log"
  # Only whole tests, not their parts.
  awk '/^--- PASS/ { passed++ } /^--- FAIL/ { failed++; print "FAILED go-zookeeper: " $3, $4 }
    END { if (passed) print "ok go-zookeeper: " passed " of its own tests"; print passed + 0 " passed, " failed + 0 " failed"; exit !passed }' "$log" || status=1
  return $status
}
