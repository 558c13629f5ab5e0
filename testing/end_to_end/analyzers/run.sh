#!/usr/bin/env bash
# Records the tokens of Apache Lucene for the translations in Debian packages, in target/analyzers/recorded. The step `analyzers` of
# .ci/release compares them with ours. Needs a JDK and apt; the packages are unpacked, not installed. TEXT_SEED selects the messages.
# Usage: bash run.sh [--update]    # --update also rewrites the tables and the recorded sample of crates/text_analysis
set -euo pipefail
. "$(dirname "$0")/../../test_support/harness.sh"
work=$target/analyzers
packages=(liblucene8-java libicu4j-java libcommons-codec-java libglib2.0-data libgtk2.0-common libgtk-3-common vlc-l10n)

mkdir -p "$work/recorded"
cd "$work"
if [ "$(cat unpacked 2>/dev/null)" != "${packages[*]}" ]; then
  apt-get download -qq "${packages[@]}" || { apt-get update -qq && apt-get download -qq "${packages[@]}"; }
  for package in ./*.deb; do dpkg --extract "$package" packages && rm "$package"; done
  echo "${packages[*]}" >unpacked
fi

CLASSPATH=classes$(printf ':%s' packages/usr/share/java/{lucene-{core,analyzers-{common,icu,phonetic}}-*,icu4j,commons-codec}.jar)
export CLASSPATH
javac -encoding UTF-8 -d classes "$here"/*.java
if [ "${1:-}" = --update ]; then
  java --add-opens java.base/sun.text=ALL-UNNAMED Tables "$root/crates/text_analysis/data"
  sample=$root/crates/text_analysis/tests/lucene.tsv
fi
java -XX:TieredStopAtLevel=1 Oracle packages/usr/share/locale recorded "${sample:-sample.tsv}" "${TEXT_SEED:-1}"
