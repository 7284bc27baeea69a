# Installs SeaweedFS, an S3 server, and sets WEED_BIN. Source it after scenario.sh.
need micromamba "a package manager for conda-forge"
export WEED_BIN=$WORK/seaweedfs/bin/weed
(
  flock 9
  package=seaweedfs=4.18
  stamped seaweedfs <(echo $package) && [ -x "$WEED_BIN" ] && exit 0
  rm -rf "$WORK/seaweedfs"
  online micromamba create --quiet --yes --prefix "$WORK/seaweedfs" --override-channels --channel conda-forge $package
  stamp seaweedfs <(echo $package)
) 9>"$WORK/seaweedfs.lock"
