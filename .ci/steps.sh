# shellcheck shell=bash
# Sourced by .ci/run and .ci/release, which define `steps` and `run_step`, and then call `run_steps`.
. testing/test_support/harness.sh

# Runs a range of seeds on each CPU, and prints the last line of each: the totals, or the finding.
# Usage: simulate PROGRAM FIRST_SEED SEEDS [OPTION...]
simulate() {
    local first end=$(($2 + $3)) share=$((($3 + $(nproc) - 1) / $(nproc))) run runs=() status=0
    for ((first = $2; first < end; first += share)); do
        ("$1" --seeds "$first..$((first + share < end ? first + share : end))" "${@:4}" | tail -n 1) &
        runs+=($!)
    done
    for run in "${runs[@]}"; do wait "$run" || status=1; done
    return "$status"
}

declare -A background=()
results=()
failed=()

# Tests often wait for disks and timers. A step without timeouts can use that time: it starts early, at a lower priority, and its
# own turn only collects the result. Usage: start_early STEP NICENESS
start_early() {
    [[ " ${steps[*]:?} " == *" $1 "* ]] || return 0
    # Job control gives the step a process group, which `finish` can stop as a whole.
    set -m
    (
        renice -n "$2" -p "$BASHPID" >/dev/null
        began=$SECONDS
        run_step "$1"
        echo $((SECONDS - began)) >"$logs/$1.seconds"
    ) >"$logs/$1" 2>&1 </dev/null &
    set +m
    background[$1]=$!
}

finish() {
    for group in "${background[@]}"; do kill -- "-$group" 2>/dev/null || true; done
    # Failures come last, where a truncated log still shows them.
    for step in "${failed[@]}"; do
        printf '\n=== End of the output of %s, which FAILED\n' "$step"
        tail -n 300 "$logs/$step"
    done
    rm -rf "$logs"
    printf '\n=== Seconds per step\n'
    printf '%-16s%5d %s\n' "${results[@]}" total "$SECONDS" ''
}

is_due() { true; }

# Runs every step, even after a failure, so that one run reports all of them; only a failed `build` ends the run. Calls
# `is_due STEP` before each, and `after_step STEP OUTCOME SECONDS` after it.
run_steps() {
    local step began outcome status=0
    logs=$(mktemp -d)
    trap finish EXIT
    for step in "${steps[@]}"; do
        is_due "$step" || continue
        printf '\n=== %s\n' "$step"
        began=$SECONDS outcome=passed
        if [ -n "${background[$step]:-}" ]; then
            wait "${background[$step]}" || outcome=FAILED
            unset "background[$step]"
            cat "$logs/$step"
        else
            # A job, because `set -e` would not apply inside a function whose status is tested.
            : >"$logs/$step"
            set -m
            run_step "$step" >>"$logs/$step" 2>&1 </dev/null &
            set +m
            background[$step]=$!
            # Not `tee`: a server that a failed step leaves running would keep the pipe open.
            tail --lines=+1 --follow --sleep-interval=0.2 --pid="${background[$step]}" "$logs/$step" &
            wait "${background[$step]}" || outcome=FAILED
            unset "background[$step]"
            wait $! || true
        fi
        results+=("$step" $((SECONDS - began)) "$outcome")
        printf '=== %s %s in %d s\n' "$step" "$outcome" $((SECONDS - began))
        [ "$outcome" = passed ] || status=1 failed+=("$step")
        [ "$step $outcome" != "build FAILED" ] || break
        after_step "$step" "$outcome" "$(cat "$logs/$step.seconds" 2>/dev/null || echo $((SECONDS - began)))"
    done
    return "$status"
}
