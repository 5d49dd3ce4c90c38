# shellcheck shell=bash disable=SC2154 # $temporary, $scratch and $python are those of stages.sh and lib.sh.
# Stages with clusters run side by side. Clusters mostly wait, but they have time limits, so all stages share a few lanes: two for each
# core, or TERCET_LANES. pytest schedules the trials within the lanes that their stage holds.
#
# Invariants: whoever holds lanes asks for no more. Only the first in the queue takes lanes, so a wide job is not overtaken for ever.

lanes=${TERCET_LANES:-$((2 * $(nproc)))}
[[ $lanes =~ ^[1-9][0-9]*$ ]] || fail "TERCET_LANES must be a number from 1, not \"$lanes\""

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

# trials ARGUMENT...: runs pytest on the optimised programs, and records what it has skipped.
trials() {
    build_optimised
    "$python" -m pytest -q "$@" | tee "$scratch/pytest.out"
    skips_in "$scratch/pytest.out"
}

# run_trial NAME [LANES]: runs chaos/acceptance/*/NAME.py, whose tools this stage has installed.
run_trial() { in_lanes "${2:-2}" trials --with-tools chaos/acceptance/*/"$1.py"; }

# run_trials MARKERS [ARGUMENT...]: runs the trials and scenarios whose markers match this expression, each in two lanes.
run_trials() { in_lanes "$lanes" trials -n "$(((lanes + 1) / 2))" -m "$@"; }
