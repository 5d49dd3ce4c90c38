# shellcheck shell=bash disable=SC2154 # $scratch, $python and $base_port are those of lib.sh, and $tree is that of clients.sh.
# The commands on the pages of $tree, against `tercet dev`: today's pages in .ci/run, and the last release's in .ci/release.

in_readme() { grep -qF -- "$1" "$tree/README.md" || fail "README.md does not have the command \`$1\`"; }

# dev_once COMMAND...: `dev --once` loads the sample.
dev_once() {
    "$@" dev --once --data-dir "$scratch/dev" --base-port "$base_port" 2>&1 | tee "$scratch/dev.out"
    check_sample "$scratch/dev.out"
    grep -q '^== Next steps ==$' "$scratch/dev.out" || fail "dev names no next step"
    ! grep -E '^tercet: warning| ERROR ' "$scratch/dev.out" || fail "dev warns, or logs an error"
}

shows_total() { grep -qF "21,228,993.60" "$1" || fail "dev does not show the total: $(cat "$1")"; }

# serve_dev FUNCTION...: runs these while `tercet dev` serves. That must then end cleanly on an interrupt.
serve_dev() {
    local dev check deadline=$((SECONDS + 120))
    local -x TERCET_ENDPOINT
    TERCET_ENDPOINT=http://$(client_address 1)
    : > "$scratch/serving.out"
    "$TERCET_BIN" dev --data-dir "$scratch/dev" --base-port "$base_port" > "$scratch/serving.out" 2>&1 &
    dev=$!
    # It has shown everything when the last replica is verified.
    until grep -q "^verify c2.*ok" "$scratch/serving.out"; do
        if ! kill -0 "$dev" 2> /dev/null || [ "$SECONDS" -ge "$deadline" ]; then fail "dev does not serve: $(cat "$scratch/serving.out")"; fi
        sleep 0.2
    done
    shows_total "$scratch/serving.out"
    for check in "$@"; do "$check"; done
    kill -INT "$dev"
    wait "$dev"
}

# tutorials PAGE...: their commands print what they show, and end with the exit codes that they show.
tutorials() { "$python" .ci/tutorials.py --tree "$tree" --tercet "$TERCET_BIN" --base-port "$base_port" "$@"; }

# README's drill causes a failover in either zone of the city. Its figures differ between runs, so tutorials.py cannot compare them.
drill() {
    local plan=node/drills/leader-zone-loss.toml deadline=$((SECONDS + 120))
    in_readme "tercet drill run $plan"
    # After an election on a busy machine, the remote zone may lead for a moment. The drill rightly refuses to cut that one off.
    until "$TERCET_BIN" drill run "$tree/$plan" --out "$scratch/drill" | tee "$scratch/drill.out"; do
        grep -qE "step 1: the leader's zone: .* now zone c " "$scratch/drill.out" || fail "README's drill has failed"
        [ "$SECONDS" -lt "$deadline" ] || fail "leadership does not return from the remote zone"
        rm -rf "$scratch/drill"
        sleep 1
    done
    grep -qE "^the leader's zone \w+: cut for 10s +[0-9]+ ms +\w+ in zone \w+, then " "$scratch/drill.out" || fail "the drill shows no failover"
    grep -qE '^drill \S+: passed$' "$scratch/drill.out" || fail "README's drill has not tested its targets"
    "$TERCET_BIN" drill verify "$scratch/drill/report.json"
}

# The commands of docs/clearing/day.md#a-day-from-files, as they stand there. Once more they change nothing; a settled session is not prepared again.
day_from_files() {
    local day=$scratch/day page=$tree/docs/clearing/day.md
    # Where 0.5.0 has them.
    [ -f "$page" ] || page=$tree/docs/clearing/clearing.md
    mkdir -p "$day/bin"
    ln -sf "$(realpath "$TERCET_BIN")" "$day/bin/tercet"
    ln -sfn "$tree/node" "$day/node"
    awk '/^## A day from files$/ { found = 1 } found && /^```sh$/ { on = 1; next } on && /^```$/ { exit } on' "$page" > "$day/day.sh"
    grep -q '^tercet ' "$day/day.sh" || fail "$page has no commands under \"A day from files\""
    grep -v '^tercet settle prepare ' "$day/day.sh" > "$day/again.sh"
    env -C "$day" PATH="$day/bin:$PATH" bash -e -o pipefail day.sh | tee "$day/first.out"
    env -C "$day" PATH="$day/bin:$PATH" bash -e -o pipefail again.sh > "$day/again.out"
    [ "$(tail -1 "$day/first.out")" = "$(tail -1 "$day/again.out")" ] || fail "the day from files has another hash the second time"
    grep -qF -- "-3,460.12" "$day/first.out" || fail "the day from files does not show its positions"
}
