# shellcheck shell=bash
# shellcheck disable=SC2154
# Finds or installs the JDK and Maven. A script that sources this file sets `program` to its own name and `here` to the checkout.
needed=25
export HOME=${HOME:-~}

say() { echo "$program: $*" >&2; }
die() { say "$@"; exit 1; }

# Succeeds if directory $1 is a recent enough JDK with the program $2. Reads its `release` file (JAVA_VERSION="25.0.3"), which is faster than starting a JVM.
suits() {
  local line=
  [ -x "$1/bin/$2" ] && [ -r "$1/release" ] || return 1
  while IFS= read -r line; do
    if [[ $line =~ ^JAVA_VERSION=\"([0-9]+) ]]; then
      [ "${BASH_REMATCH[1]}" -ge "$needed" ]
      return
    fi
  done <"$1/release"
  return 1
}

# Sets `jdk` to the first suitable JDK in JAVA_HOME, on the PATH or in a standard location. $1 is the required program: `java`, or `javac` to exclude a JRE.
find_jdk() {
  local usual java='' first=
  # A package bundles its own runtime, which takes precedence.
  ! suits "$here/runtime" "$1" || { jdk=$here/runtime; return; }
  ! suits "${JAVA_HOME:-}" "$1" || { jdk=$JAVA_HOME; return; }
  usual=(/usr/lib/jvm/* /opt/jdk* /opt/java/* "$HOME"/.sdkman/candidates/java/* "$HOME"/.jdks/*)
  if hash java 2>/dev/null; then
    java=${BASH_CMDS[java]}
    for jdk in "${usual[@]}"; do
      [ ! "$jdk/bin/java" -ef "$java" ] || first=$jdk
    done
    [ -n "$first" ] || first=$(readlink -f "$java") first=${first%/bin/java}
  fi
  for jdk in "$first" "${usual[@]}"; do
    ! suits "$jdk" "$1" || return 0
  done
  return 1
}

no_jdk() {
  die "no JDK $needed or newer was found${1:-}: install one (Debian 13: apt-get install openjdk-$needed-jdk-headless) or set JAVA_HOME to it"
}

# Sets `jdk`, installing a JDK if none is found. Prefers the distribution's package, which receives updates, to Temurin, which does not need root.
need_jdk() {
  find_jdk javac && return
  install "openjdk-$needed-jdk-headless" || download_jdk || no_jdk ", and none could be installed"
  find_jdk javac || no_jdk
}

# Installs Debian packages. Fails unless the user is root or can use sudo.
install() {
  local root=() lists=
  hash apt-get 2>/dev/null || return 1
  if [ "$EUID" != 0 ]; then
    # sudo needs a terminal if it prompts for a password.
    hash sudo 2>/dev/null && { sudo -n true 2>/dev/null || [ -t 2 ]; } || return 1
    root=(sudo)
  fi
  say "installing $*"
  root+=(env LC_ALL=C DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=600)
  # DPkg::Lock::Timeout covers only the dpkg lock. Retry while the package lists are locked, which is common shortly after boot.
  until lists=$("${root[@]}" update 2>&1) || [[ $lists != *"Could not get lock"* ]]; do sleep 2; done
  [ -z "$lists" ] || echo "$lists"
  # Continue after a failed update: the packages may be in a list that was fetched.
  "${root[@]}" install -y --no-install-recommends "$@" >/dev/null
}

# Downloads Eclipse Temurin, verifies its checksum, and installs it atomically in ~/.jdks.
download_jdk() (
  release=25.0.3+9
  case $(uname -m) in
    x86_64) machine=x64 sum=0fed9bb44bcd8c0ef48acc815b1aa8165577b2dd73c1675782619c851d77984e ;;
    aarch64) machine=aarch64 sum=3e4287cb98870ba824ed698854bdc27cff984254caf66dd12cc291e7bfdde26b ;;
    *) return 1 ;;
  esac
  url=https://github.com/adoptium/temurin25-binaries/releases/download/jdk-${release/+/%2B}/OpenJDK25U-jdk_${machine}_linux_hotspot_${release/+/_}.tar.gz
  directory=$HOME/.jdks/temurin-$release
  if hash curl 2>/dev/null; then
    download=(curl -fL --no-progress-meter -o)
  elif hash wget 2>/dev/null; then
    download=(wget -nv -O)
  else
    return 1
  fi
  say "downloading the JDK Eclipse Temurin $release into $directory"
  mkdir -p "$HOME/.jdks" && new=$(mktemp -d "$directory.XXXXXX") || return
  trap 'rm -rf "$new"' EXIT
  "${download[@]}" "$new/archive" "$url" && echo "$sum  $new/archive" | sha256sum --check --quiet &&
    mkdir "$new/jdk" && tar -xzf "$new/archive" -C "$new/jdk" --strip-components=1 && "$new/jdk/bin/java" --version || return
  # A concurrent run may have installed it already.
  mv -T "$new/jdk" "$directory" 2>/dev/null || [ -d "$directory" ]
)

# Sets `maven` to a Maven that runs on `jdk`. Prefers an installed Maven 3.10, which has the user's mirror and proxy settings and needs no
# download. Otherwise the Maven wrapper downloads one.
need_maven() {
  # Maven runs for too short a time to gain from the C2 compiler. Without C2, the code cache would have only 48 MiB.
  local tuning="-XX:TieredStopAtLevel=1 -XX:ReservedCodeCacheSize=240m -XX:MetaspaceSize=128m -XX:+UseTransparentHugePages -Xlog:pagesize=off"
  # The JVM rejects a second collector, and an initial heap above the maximum.
  local given="${MAVEN_OPTS:-} ${JAVA_TOOL_OPTIONS:-} ${JDK_JAVA_OPTIONS:-}"
  [[ $given == *+Use*GC* ]] || tuning+=" -XX:+UseSerialGC"
  [[ $given == *-Xmx* ]] || tuning+=" -Xms640m"
  export JAVA_HOME=$jdk MAVEN_OPTS="--enable-native-access=ALL-UNNAMED --sun-misc-unsafe-memory-access=allow $tuning ${MAVEN_OPTS:-}"
  maven=mvn
  [[ ! $(mvn --version 2>/dev/null) =~ Maven\ 3\.[1-9][0-9]\. ]] || return 0
  local release dists
  release=$(sed -n 's|^distributionUrl=.*/\(.*\)-bin.zip$|\1|p' "$here/.mvn/wrapper/maven-wrapper.properties")
  dists=${MAVEN_USER_HOME:-$HOME/.m2}/wrapper/dists
  fetched() {
    for maven in "$dists/$release"/*/bin/mvn; do [ ! -x "$maven" ] || return 0; done
    return 1
  }
  ! fetched || return 0
  say "downloading $release into $dists"
  { (
    # The wrapper unpacks in TMPDIR and moves the result, which is atomic only within one file system.
    mkdir -p "$dists" && export TMPDIR=$dists MVNW_REPOURL=${MVNW_REPOURL:-$(mirror)}
    # Without unzip, the wrapper would download a different archive, for which it has no checksum.
    # shellcheck disable=SC2317
    unzip() { (set +f && cd "$4" && "$JAVA_HOME/bin/jar" -xf "$2" && chmod +x ./*/bin/mvn); }
    export -f unzip
    bash "$here/mvnw" --version >/dev/null
  ) && fetched; } || die "Maven builds Lockstep and could not be downloaded, see above: install Maven 3.10 from https://maven.apache.org, and put it on the PATH"
}

# Prints the Maven Central mirror from the user's settings.xml, because the wrapper does not read that file.
mirror() {
  local text='' mirror of
  [ ! -r "$HOME/.m2/settings.xml" ] || text=$(tr -d '[:space:]' <"$HOME/.m2/settings.xml")
  while [[ $text == *'<!--'*'-->'* ]]; do text=${text%%'<!--'*}${text#*'-->'}; done
  while [[ $text == *'<mirror>'* ]]; do
    text=${text#*'<mirror>'}
    mirror=${text%%'</mirror>'*}
    of=${mirror#*'<mirrorOf>'}
    mirror=${mirror#*'<url>'}
    case ,${of%%'</mirrorOf>'*}, in
      *,!central,*) ;;
      *,central,* | *,\*,* | *,external:\*,*) echo "${mirror%%'</url>'*}" && return ;;
    esac
  done
}
