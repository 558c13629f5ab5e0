# shellcheck shell=bash
# Sourced after harness.sh. Prepares the clients of three_drivers.py in DRIVER_FILES. The Java driver is Debian's, unless
# JAVA_DRIVER is the class path of another. SIMULATOR, which checks the history, defaults to the unoptimized build.
export DRIVER_FILES=${target:?}/witnesses SIMULATOR=${SIMULATOR:-$target/debug/simulator}
[ -x "$SIMULATOR" ] || fail "$SIMULATOR is missing; run: cargo build --package simulator"
mkdir -p "$DRIVER_FILES"

require javac default-jdk-headless
if [ -z "${JAVA_DRIVER:-}" ]; then
    JAVA_DRIVER=$DRIVER_FILES/debian/usr/share/java/mongo-java-driver.jar
    [ -e "$JAVA_DRIVER" ] || (
        cd "$DRIVER_FILES" || exit
        apt-get download -qq libmongodb-java || { apt-get update -qq && apt-get download -qq libmongodb-java; }
        dpkg --extract libmongodb-java_*.deb debian
    )
fi
export CLASSPATH=$DRIVER_FILES:$JAVA_DRIVER
javac -d "$DRIVER_FILES" "${root:?}/testing/end_to_end/witnesses/Client.java"

(cd "$DRIVER_FILES" && npm install --silent --no-audit --no-fund --prefix "$DRIVER_FILES" mongodb@7 >/dev/null)
# Beside what it imports.
cp "$root/testing/end_to_end/witnesses/client.mjs" "$DRIVER_FILES"
