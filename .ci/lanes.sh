# shellcheck shell=bash disable=SC2154 # $temporary, $scratch, $python and $chaos are those of stages.sh and lib.sh.
# Clusters side by side. They mostly wait, but they have time limits, so all stages share a few lanes: two for each core, or TERCET_LANES.
#
# Invariants: whoever holds lanes asks for no more. Only the first in the queue takes lanes, so a wide job is not overtaken for ever.

lanes=${TERCET_LANES:-$((2 * $(nproc)))}
[[ $lanes =~ ^[1-9][0-9]*$ ]] || fail "TERCET_LANES must be a number from 1, not \"$lanes\""

# The trials to which a stage gives long election time-outs.
patient=()

# The lanes that a trial takes. Its CPU seconds for each second, which the summary shows, decide.
width_of() {
    case $1 in
        # These measure pauses or rates.
        trial_switchover | trial_attacks | trial_audit) echo "$lanes" ;;
        trial_grpc | trial_monitoring) echo 1 ;;
        *) echo 2 ;;
    esac
}

# take_lanes COUNT: waits for so many, or for all, and names them in $held. `holding` must follow.
take_lanes() {
    local lane wanted=$(($1 < lanes ? $1 : lanes))
    {
        flock 9
        while :; do
            held=()
            for ((lane = 0; lane < lanes && ${#held[@]} < wanted; lane++)); do
                [ -e "$temporary/lane.$lane" ] || held+=("$temporary/lane.$lane")
            done
            [ ${#held[@]} != "$wanted" ] || break
            nap
        done
        for lane in "${held[@]}"; do : > "$lane"; done
    } 9> "$temporary/queue"
}

# holding COMMAND...: runs it in a subshell. Then it ends what that has left running, and frees the lanes.
holding() (
    trap - INT
    trap 'end_children "$BASHPID"; rm -f "${held[@]}"' EXIT
    "$@"
)

# in_lanes COUNT COMMAND...
in_lanes() {
    take_lanes "$1"
    holding "${@:2}"
}

is_scenario() { [ -e "chaos/scenarios/$1.toml" ]; }

# check NAME: runs the trial or scenario of this name, notes its seconds, and prints its verdict. If it fails, it prints all that it said.
check() {
    local said=$scratch/$1.out wall cpu verdict command=("$python" "chaos/acceptance/$1.py") verdicts='^(PASS|SKIPPED)'
    if is_scenario "$1"; then
        command=("$chaos" run "chaos/scenarios/$1.toml" --out "$scratch/chaos/$1")
        verdicts='^(SKIPPED|RTO|verdict)'
    fi
    if [[ " ${patient[*]} " == *" $1 "* ]]; then local -x TERCET_TRIAL_PATIENT=1; fi
    if timed "$scratch/$1.seconds" "${command[@]}" > "$said" 2>&1 && grep -qE "$verdicts" "$said"; then
        skips_in "$said"
        verdict=$(grep -E "$verdicts" "$said" | tr -s ' ' | paste -sd '|')
    else
        cat "$said"
        verdict=FAILED
    fi
    read -r wall cpu < "$scratch/$1.seconds"
    printf '%-24s %4s s %4s s CPU\n' "$1" "$wall" "$cpu" >> "$temporary/seconds"
    printf '%-24s %s\n' "$1" "$verdict"
    [ "$verdict" != FAILED ]
}

# run_trial NAME: runs chaos/acceptance/NAME.py.
run_trial() { in_lanes "$(width_of "$1")" check "$1"; }

# Whether a scenario has failed only by being slow or by changes of the leader, which a busy machine can cause. What breaks a guarantee, or
# ends a node, is no such failure.
is_only_slow() {
    is_scenario "$1" && awk '/^NOT MET +(RTO of|the leader changed|leadership has not moved within|[0-9]+ appends were acknowledged; at least)/ { slow = 1; next }
        /^(VIOLATED|NOT MET|tercet-chaos:)/ { broken = 1 }
        END { exit !slow || broken }' "$scratch/$1.out"
}

# Runs these one after the other, and marks those that pass.
check_each() {
    local name
    for name in "$@"; do
        if check "$name"; then touch "$scratch/$name.passed"; fi
    done
}

# check_clusters NAME...: begins the trials in their order as lanes come free, but those that need all lanes last. The scenarios follow
# each other beside them, because each keeps most of a core busy.
check_clusters() {
    local name scenarios=() trials=() alone=() failed=()
    build_optimised
    for name in "$@"; do
        if is_scenario "$name"; then
            scenarios+=("$name")
        elif [ "$(width_of "$name")" -ge "$lanes" ]; then
            alone+=("$name")
        else
            trials+=("$name")
        fi
    done
    take_lanes 2
    { trap - INT; holding check_each "${scenarios[@]}"; } &
    for name in "${trials[@]}"; do
        take_lanes "$(width_of "$name")"
        { trap - INT; holding check_each "$name"; } &
    done
    wait
    in_lanes "$lanes" check_each "${alone[@]}"
    for name in "$@"; do
        [ ! -e "$scratch/$name.passed" ] || continue
        if is_only_slow "$name"; then
            echo "$name was too slow beside others: once more, alone"
            if in_lanes "$lanes" check "$name"; then continue; fi
        fi
        failed+=("$name")
    done
    [ ${#failed[@]} = 0 ] || fail "failed: ${failed[*]}"
}
