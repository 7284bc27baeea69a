# The tests that kazoo's authors wrote, from its package, on one broker or on a cluster (broker_cluster.py). Sourced by run.

# Those that need no server are not run. Left out: reconfig, SSL to the server, read-only servers, SASL; and a test that waits for ever if a session expires
# before a thread of its own has begun to wait for that.
KAZOO_FILES=(barrier cache client connection counter election interrupt lease lock partitioner party queue watchers)
KAZOO_WITHOUT="SSL or reconfig or Reconfig or read_only or handle_session_loss"
# With one server there is nowhere else to go.
KAZOO_WITH_ONE="update_host_list"
# What waits for seconds, and what is like others.
KAZOO_SLOW="timeout or race_condition or session_loss or session_watcher or barrier_exists or Partitioner or Cache or Semaphore or lease or expired or recovered or connection_dropped"

kazoo() {
  need_python
  local packages=$WORK/kazoo log=$scratch/kazoo.log status=0 without=$KAZOO_WITHOUT files=("${KAZOO_FILES[@]/#/kazoo.tests.test_}")
  (
    flock 9
    stamped kazoo "$here/requirements.txt" && exit 0
    rm -rf "$packages"
    online "$PYTHON" -m pip install --quiet --disable-pip-version-check --target "$packages" -r "$here/requirements.txt"
    stamp kazoo "$here/requirements.txt"
  ) 9>"$WORK/kazoo.lock"
  [ "$NODES" != 1 ] || without+=" or $KAZOO_WITH_ONE"
  [ "${1:-}" != quick ] || without+=" or $KAZOO_SLOW"
  BROKER_BIN=$(broker_binary) BROKER_TMP=${BROKER_TMP:-$WORK} ZOOKEEPER_VERSION=3.9.4 ZOOKEEPER_CLUSTER_SIZE=$NODES PYTHONPATH=$packages:$here:$COMPAT/lib/python \
    timeout 900 "$PYTHON" -m pytest -p broker_cluster -p no:cacheprovider --rootdir "$packages" --timeout 120 --tb short --show-capture no --durations 10 -v -k "not ($without)" \
    --pyargs "${files[@]}" >"$log" 2>&1 || status=$?
  # Only what failed is shown, and a line for the rest.
  [ $status = 0 ] || sed -n '/^=.* FAILURES/,/^=.* slowest/p' "$log" | tail -n 200
  awk '/ PASSED / { passed++ } /^(FAILED|ERROR) / { failed++; print "FAILED kazoo: " $2 }
    END { if (passed) print "ok kazoo: " passed " of its own tests"; print passed + 0 " passed, " failed + 0 " failed"; exit !passed }' "$log" || status=1
  if ! grep -q 'brokers that panicked: \[\]' "$log"; then echo "a broker has panicked, or the tests did not end:"; tail -n 30 "$log"; status=1; fi
  return $status
}
