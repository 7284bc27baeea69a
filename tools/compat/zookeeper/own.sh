# The tests that ZooKeeper's authors wrote for their Java client, from its jar of tests, with a ClientBase of ours that starts a broker. Sourced by run.

# own [CLASS...]: some of the classes in own/tests.txt, or all.
own() {
  need_java "$here/own"
  compile_java "$here/own"
  local line class='' status=0 log=$WORK/zookeeper-own.log selected=()
  while read -r line; do
    case $line in
      '' | '#'*) ;;
      -*) selected+=(--exclude-methodname "org\.apache\.zookeeper\.${class//./\\.}#${line#- }.*") ;;
      *)
        class=$line
        [ $# != 0 ] && [[ " $* " != *" $class "* ]] || selected+=(--select-class "org.apache.zookeeper.$class")
        ;;
    esac
  done <"$here/own/tests.txt"
  mkdir -p "$scratch/own"
  ZOOKEEPER_BIN_PATH=$here/bin BROKER_BIN=$(broker_binary) BROKER_ZOOKEEPER_KAFKA=false BROKER_ZOOKEEPER_ENFORCE_QUOTA=true \
    timeout 1500 "${JAVA[@]}" -Xmx512m -Djava.io.tmpdir="$scratch/own" -Dbuild.test.dir="$scratch/own" -Dzookeeper.extendedTypesEnabled=true \
    -Djunit.jupiter.execution.timeout.default=120s -cp "$CLASSES_DIR:$CLASSPATH_DIR/*" org.junit.platform.console.ConsoleLauncher execute \
    --disable-banner --disable-ansi-colors --details testfeed "${selected[@]}" >"$log" 2>&1 || status=$?
  grep -A 25 ':: FAILED' "$log" || true
  awk '/ :: SUCCESSFUL/ { passed++ } / :: FAILED/ { failed++ }
    END { if (passed) print "ok ZooKeeper: " passed " of its own tests"; print passed + 0 " passed, " failed + 0 " failed"; exit !passed }' "$log" || status=1
  return $status
}
