# shellcheck shell=bash
# Sourced by .ci/release: the record of the commit at which each step last passed. The record is committed, so that it outlives
# the machine. Each line has a step, a commit, and the seconds that the step took.
record=.ci/passed.txt
tested_commit=$(git rev-parse --short=8 HEAD)

# Whether the work tree equals a commit, apart from the record.
is_unchanged_since() {
    git diff --quiet "$1" -- . ":!$record" 2>/dev/null && [ -z "$(git ls-files --others --exclude-standard -- . ":!$record")" ]
}
is_unchanged_since HEAD || tested_commit=

# Usage: recorded STEP COLUMN
recorded() {
    awk -v step="$1" -v column="$2" '$1 == step { print $column }' "$record"
}

# Prints the number of commits since a step passed; all commits, if it has not passed at a known one.
commits_behind() {
    git rev-list --count HEAD "^$(recorded "$1" 2)" -- . ":!$record" 2>/dev/null || git rev-list --count HEAD
}

show_passed() {
    local step commit
    printf '%-16s%-10s%14s%9s\n' step commit 'commits since' seconds
    for step in "$@"; do
        commit=$(recorded "$step" 2)
        printf '%-16s%-10s%14s%9s\n' "$step" "${commit:-never}" "$(commits_behind "$step")" "$(recorded "$step" 3)"
    done
}

# Prints the steps that have not passed on the current sources.
stalest_first() {
    local step
    for step in "$@"; do
        is_unchanged_since "$(recorded "$step" 2)" || echo "$(commits_behind "$step") $step"
    done | sort --stable --key=1,1nr | cut -d ' ' -f 2
}

# Whether a step, at its recorded duration, would end in time. Usage: fits STEP SECONDS
fits() {
    local seconds
    seconds=$(recorded "$1" 3)
    [ "${seconds:-0}" -ge "$2" ] || return 0
    echo "=== $1 skipped: not enough time is left"
    return 1
}

# Usage: record_outcome STEP OUTCOME SECONDS
record_outcome() {
    local lines
    if [ "$2" != passed ]; then
        # An earlier pass of the same sources, with another seed, must not hide the failure.
        ! is_unchanged_since "$(recorded "$1" 2)" || sed -i "s/^$1 [^ ]*/$1 FAILED/" "$record"
        return 0
    fi
    if ! is_unchanged_since "$tested_commit"; then
        echo "=== $1 is not recorded: the sources have uncommitted changes, or have changed during the run"
        return 0
    fi
    lines=$(awk -v step="$1" '$1 != step' "$record" && echo "$1 $tested_commit $3")
    LC_ALL=C sort <<<"$lines" >"$record"
}
