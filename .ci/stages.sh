# shellcheck shell=bash
# The runner of stages. Each is a process with its own directory and output, and they report in the order of their declaration.
#
# Invariants: a stage needs no other: it waits for one only to leave it the machine. A check that cannot run here is reported with `skip`.
# Nothing that a stage starts outlives it.

stages=()
declare -A description start

# stage [--beside | --ahead] NAME DESCRIPTION: declares the function stage_NAME, which starts when the stages above it have ended.
# With --beside it starts at once, and waits by itself with `after`. With --ahead it starts at once, and gives way.
stage() {
    if [[ $1 == --* ]]; then
        start[$2]=$1
        shift
    fi
    stages+=("$1")
    description[$1]=$2
}

# Waits a moment without starting a process.
nap() { read -rt 0.2 <> "$temporary/silence" || true; }

# after STAGE...: waits until those of them that this run has are over. That time does not count as this stage's.
after() {
    local name began=$SECONDS
    for name in "$@"; do
        [ -n "${description[$name]:-}" ] || fail "there is no stage \"$name\" to wait for"
        while [ -e "$temporary/$name.running" ]; do nap; done
    done
    echo "$((SECONDS - began))" >> "$scratch.waits"
}

# From here on, this stage gets only the CPU that the others leave. That suits work without time limits.
give_way() {
    local self=$BASHPID
    [ ${#selected[@]} = 1 ] || chrt --idle --pid 0 "$self" 2> /dev/null || renice -n 19 -p "$self" > /dev/null
}

step() { printf '\n--- %s\n' "$1"; }

fail() {
    echo "$1" >&2
    exit 1
}

# skip WHAT: records a check that cannot run here.
skip() {
    echo "SKIPPED $1"
    echo "$current_stage: $1" >> "$skips"
}

# Records the skips that a program has reported in a file.
skips_in() {
    sed -n "s/^SKIPPED:\? /$current_stage: /p" "$1" >> "$skips"
}

# has_forbidden_skip STAGE: whether it has skipped a check, other than those that --allow-missing-data excuses.
has_forbidden_skip() {
    awk -v stage="$1: " -v allowed="${allows_missing_data:-}" '
        index($0, stage) == 1 && !(allowed && /: outside data is missing: /) { found = 1 }
        END { exit !found }' "$skips"
}

# Terminates every process below this one, and adds it to $terminated: a trial has nodes, and cargo has compilers.
terminate_children() {
    local list child children
    for list in /proc/"$1"/task/*/children; do
        children=()
        { read -ra children < "$list"; } 2> /dev/null || true
        for child in "${children[@]}"; do
            # Stopped first, so that it starts no other.
            kill -STOP "$child" 2> /dev/null || continue
            terminate_children "$child"
            terminated+=("$child")
            kill -TERM "$child" 2> /dev/null || true
            kill -CONT "$child" 2> /dev/null || true
        done
    done
}

# Also waits, for ten seconds at most, until they have freed their ports and files. It does not kill them: one may have a disk to thaw.
end_children() {
    local child terminated=() deadline=$((SECONDS + 10))
    terminate_children "$1"
    for child in "${terminated[@]}"; do
        while [ "$SECONDS" -lt "$deadline" ] && grep -qs '^State:.[^Z]' "/proc/$child/status"; do sleep 0.1; done
    done
}

# timed FILE COMMAND...: runs it in a subshell, and writes its wall seconds and those of its CPU, with all its children, into FILE.
timed() {
    local TIMEFORMAT="%R %U %S" status
    # Without the inner braces, a subshell that fails would take the times with it.
    { time { ("${@:2}") 2>&3 3>&-; }; } 3>&2 2> "$1.exact"
    status=$?
    tail -1 "$1.exact" | awk '{ printf "%.0f %.0f\n", $1, $2 + $3 }' > "$1"
    return "$status"
}

# stage_itself EARLIER...: runs $current_stage up to its first failure. It has the directory $scratch to itself.
stage_itself() {
    set -e
    trap 'end_children "$BASHPID"' EXIT
    mkdir "$scratch"
    case ${start[$current_stage]:-} in
        --ahead) give_way ;;
        --beside) ;;
        *) after "$@" ;;
    esac
    "stage_${current_stage//-/_}"
}

# run_stage NAME EARLIER...: runs a stage in this subshell, and leaves its line of the summary.
run_stage() {
    local status wall cpu waited verdict=passed
    current_stage=$1
    scratch=$temporary/$1
    # A command in the background ignores interrupts unless told otherwise, and so would the nodes that it starts.
    trap - INT
    # Not `... || status=$?`: inside a condition, the shell would go on after a failed command of the stage.
    set +e
    timed "$scratch.seconds" stage_itself "${@:2}" >> "$scratch.out" 2>&1
    status=$?
    if [ "$status" != 0 ]; then
        verdict=FAILED
        echo ">>> $1 has failed at $SECONDS s; until its turn, its output is in $scratch.out"
    elif [ "${CI:-}" = true ] && has_forbidden_skip "$1"; then
        verdict="FAILED: with CI=true nothing may be skipped"
    fi
    read -r wall cpu < "$scratch.seconds"
    while read -r waited; do wall=$((wall > waited ? wall - waited : 0)); done < "$scratch.waits"
    printf '%-13s %5s s %5s s CPU, ended at %4s s  %s\n' "$1" "$wall" "$cpu" "$SECONDS" "$verdict" > "$scratch.summary"
    rm "$scratch.running"
}

list_stages() {
    local name
    for name in "${stages[@]}"; do
        printf '%-13s %s\n' "$name" "${description[$name]}"
    done
}

usage() {
    printf 'usage: %s [--list] [--allow-missing-data] [STAGE...]\n\n' "$0"
    printf 'Runs these stages, or all. With CI=true a skipped check is a failure. --allow-missing-data excuses the checks that need\n'
    printf 'samples or schemas from outside the repository.\n\n'
    list_stages
}

# Whoever keeps only the end of a long log still sees why a stage has failed.
repeat_failures() {
    local name
    for name in "${selected[@]}"; do
        grep -q ' FAILED$' "$temporary/$name.summary" || continue
        printf '\n=== the end of the failed stage %s\n' "$name"
        tail -n 80 "$temporary/$name.out" | cut -c -400
    done
}

# Prints the summary, and fails unless every stage has passed.
summarize() {
    local name passed=0
    printf '\n=== summary (%s s)\n' "$SECONDS"
    for name in "${selected[@]}"; do
        cat "$temporary/$name.summary"
        if grep -q ' passed$' "$temporary/$name.summary"; then passed=$((passed + 1)); fi
    done
    printf '\nskipped checks: %s\n' "$(sort -u "$skips" | wc -l)"
    sort -u "$skips" | sed 's/^/  /'
    printf '\nstages: %s passed, %s failed\n' "$passed" "$((${#selected[@]} - passed))"
    [ "$passed" = ${#selected[@]} ]
}

# Runs the stages that the command line names. A failed stage does not stop the others.
main() {
    local argument name selected=() earlier=() allows_missing_data=""
    local -A named=() process=()
    for argument in "$@"; do
        case $argument in
            --list) list_stages; return ;;
            -h | --help) usage; return ;;
            --allow-missing-data) allows_missing_data=1; continue ;;
        esac
        if [ -z "$argument" ] || [ -z "${description[$argument]:-}" ]; then
            { printf 'there is no stage "%s"\n\n' "$argument"; usage; } >&2
            exit 2
        fi
        named[$argument]=1
    done
    for name in "${stages[@]}"; do
        if [ ${#named[@]} = 0 ] || [ -n "${named[$name]:-}" ]; then selected+=("$name"); fi
    done

    temporary=$(mktemp -d)
    skips=$temporary/skips
    trap 'end_children "$$"; rm -rf "$temporary"' EXIT
    touch "$skips"
    mkfifo "$temporary/silence"
    for name in "${selected[@]}"; do touch "$temporary/$name".{running,out,waits}; done
    for name in "${selected[@]}"; do
        run_stage "$name" "${earlier[@]}" &
        process[$name]=$!
        earlier+=("$name")
    done

    for name in "${selected[@]}"; do
        printf '\n=== %s: %s\n' "$name" "${description[$name]}"
        if [ -e "$temporary/$name.running" ]; then
            # In the background, so that a signal ends the run at once.
            tail -n +1 -f -s 0.2 --pid "${process[$name]}" "$temporary/$name.out" &
            wait "$!"
        else
            cat "$temporary/$name.out"
        fi
        echo
        cat "$temporary/$name.summary"
    done
    [ ${#selected[@]} = 1 ] || repeat_failures
    summarize
}
