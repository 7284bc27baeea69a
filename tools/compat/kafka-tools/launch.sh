# How the tools are started. Sourced by run.

# The classes that the tools share, loaded once: halves the time that each of the many starts takes.
archive=$WORK/kafka-tools.jsa
JAVA=(java -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 "-Dorg.slf4j.simpleLogger.defaultLogLevel=error")
# connecting: the option that tells a tool how to connect to a secured broker, in CONNECTING.
connecting() { CONNECTING=(${CLIENT_PROPERTIES:+--command-config "$CLIENT_PROPERTIES"}); }
class_archive() {
  (
    flock 9
    stamped kafka-tools-archive "$COMPAT/kafka-tools/pom.xml" <(java -version 2>&1) && [ -f "$archive" ] && exit 0
    rm -f "$archive"
    connecting
    timeout 60 "${JAVA[@]}" -XX:ArchiveClassesAtExit="$archive" -cp "$CLASSPATH_DIR/*" org.apache.kafka.tools.TopicCommand "${CONNECTING[@]}" --bootstrap-server "$BOOTSTRAP" --list >/dev/null 2>&1 || true
    stamp kafka-tools-archive "$COMPAT/kafka-tools/pom.xml" <(java -version 2>&1)
  ) 9>"$WORK/kafka-tools-archive.lock"
}
class_archive
JAVA+=(-XX:SharedArchiveFile="$archive" -Xlog:disable -Xlog:all=off -cp "$CLASSPATH_DIR/*:$CLASSES_DIR")

"${JAVA[@]}" ToolServer "$scratch" </dev/null &
at_exit "kill $!"
eventually 120 test -s "$scratch/tool.port"

# in_shared_jvm CLASS ARGS...
in_shared_jvm() {
  local status
  printf '%s\n' "$@" >"$scratch/tool.command"
  read -r -t 120 status <"/dev/tcp/127.0.0.1/$(<"$scratch/tool.port")" || status=124
  cat "$scratch/tool.out"
  cat "$scratch/tool.err" >&2
  return "$status"
}
# main CLASS ARGS...: runs a tool to its end.
main() {
  local class=$1; shift
  connecting
  case $class in
    # These read standard input, keep static state or need shutdown hooks.
    *.Console* | *.Verifiable*) timeout 120 "${JAVA[@]}" "$class" "${CONNECTING[@]}" "$@" ;;
    # It takes options only after its subcommand.
    *.ClusterTool) in_shared_jvm "$class" "$@" "${CONNECTING[@]}" ;;
    *) in_shared_jvm "$class" "${CONNECTING[@]}" "$@" ;;
  esac
}
# during_case [JVM OPTIONS] CLASS ARGS...: starts a tool that does not end by itself, with its output in $scratch/running. One per case.
during_case() {
  "${JAVA[@]}" "$@" >"$scratch/running" 2>&1 </dev/null &
  # What a case prints is shown only if it fails.
  trap "kill -9 $! 2>/dev/null || true; tail -n 15 '$scratch/running'" EXIT
}
# prints TEXT COMMAND...: the command succeeds, and its output, which is left in $scratch/o, has the text.
prints() {
  local text=$1; shift
  "$@" >"$scratch/o" || { echo "failed: $*"; cat "$scratch/o"; return 1; }
  has "$scratch/o" "$text"
}
