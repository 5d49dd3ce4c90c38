# shellcheck shell=bash disable=SC2154 # $scratch, $python and $chaos are those of lib.sh.
# The clients in proto/clients, for .ci/run and .ci/release: their tools, their builds, their pages, and the conformance suite.

# use_tree FOLDER: this stage takes the pages, the clients and the sample files from there.
use_tree() {
    tree=$1
    clients=$tree/proto/clients
}
use_tree "$PWD"

# The packages that a client's page tells its reader to install.
packages_of() {
    awk '/^apt-get install/ { on = 1 } on { print; if (!/\\$/) exit }' "$clients/$1/README.md" \
        | tr -s '\\ ' '\n' | grep -vxE 'apt-get|install|-.*|'
}

# Installs them, and the database of the Java example. If that is impossible, it skips and returns 1.
install_client_tools() {
    local debs
    mapfile -t debs < <(packages_of java; packages_of go; echo libh2-java)
    dpkg -s "${debs[@]}" > /dev/null 2>&1 || install_packages "${debs[@]}"
    if ! dpkg -s "${debs[@]}" > /dev/null 2>&1; then
        skip "clients: Debian's packages for Java and Go are not installed"
        return 1
    fi
    python_for clients
}

# Builds the wheel, and installs it where $python finds it.
install_python_client() {
    rm -rf "$clients/python/target"
    "$python" -m pip -q --disable-pip-version-check wheel --no-deps -w "$scratch/wheel" "$clients/python"
    "$python" -m pip -q --disable-pip-version-check install --no-deps --target "$scratch/site" "$scratch"/wheel/tercet-*-py3-none-any.whl
    export PYTHONPATH=$scratch/site
}

# client_venv PYTHON NAME PACKAGE...: makes $scratch/NAME with these packages. If that is impossible, it skips and returns 1.
client_venv() {
    if ! { "$1" -m venv "$scratch/$2" && "$scratch/$2/bin/pip" -q --disable-pip-version-check install --only-binary :all: "${@:3}"; }; then
        skip "the Python client with ${*:3}: they cannot be installed"
        return 1
    fi
}

# The client is installed from a git URL, without protoc, beside the oldest and the newest versions that it allows, and passes its tests.
python_client_versions() {
    local end oldest floor
    commit_tree "$scratch/tercet.git"
    mapfile -t oldest < <(sed -n 's/^dependencies = //p' "$clients/python/pyproject.toml" | grep -oE '[a-z]+>=[0-9.]+' | sed 's/>=/==/; s/$/.*/')
    floor=python$(sed -n 's/^requires-python = ">=\(.*\)"/\1/p' "$clients/python/pyproject.toml")
    if ! "$floor" -c "import ensurepip" 2> /dev/null; then
        if install_conda "$floor" "python=${floor#python}"; then
            floor=$target/ci/$floor/bin/python
        else
            skip "the Python client on $floor: that is not installed"
            floor=python3
        fi
    fi
    client_venv "$floor" oldest "${oldest[@]}" gevent || return 0
    client_venv python3 newest grpcio protobuf gevent || return 0
    mkdir "$scratch/only-git"
    ln -s "$(command -v git)" "$scratch/only-git"
    for end in oldest newest; do
        step "the $end versions"
        PATH=$scratch/only-git "$scratch/$end/bin/pip" -q --disable-pip-version-check install \
            "tercet @ git+file://localhost$scratch/tercet.git#subdirectory=proto/clients/python"
        "$scratch/$end/bin/pip" --disable-pip-version-check freeze | grep -E '^(grpcio|protobuf)='
        env -u PYTHONPATH "$scratch/$end/bin/python" -m unittest discover -s "$clients/python/tests"
    done
}

# The flags for the cases of the conformance suite that the clients of $tree were released with. Later cases may ask for more.
released_cases() {
    # shellcheck disable=SC2016 # The backticks are Markdown.
    sed -n '/^| case /,/^$/s/^| `\([a-z-]*\)`.*/--case=\1/p' "$tree/chaos/CLIENTS.md"
}

# build_java GOAL... runs Maven. Maven's own code runs once, so optimising it would cost more than it gains.
build_java() {
    rm -rf "$clients/java/target"
    MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC" \
        mvn -B -o -Pdebian -Dmaven.repo.local=/usr/share/maven-repo -f "$clients/java" "$@" > "$scratch/maven.out" 2>&1 \
        || { tail -60 "$scratch/maven.out"; exit 1; }
}

# Installs Flink as $FLINK_HOME, and builds the source and $FLINK_JOB as their page says. If that is impossible, it skips and returns 1.
build_flink_job() {
    local version debs page=$clients/flink/README.md job=$scratch/job
    version=$(sed -n 's|.*<flink.version>\(.*\)</flink.version>|\1|p' "$clients/flink/pom.xml")
    export FLINK_HOME=$target/ci/flink-$version/pyflink FLINK_JOB=$job/outflow.jar
    mapfile -t debs < <(packages_of flink)
    dpkg -s "${debs[@]}" > /dev/null 2>&1 || install_packages "${debs[@]}"
    [ -d "$FLINK_HOME" ] || "$python" -m pip -q --disable-pip-version-check install --no-deps --target "${FLINK_HOME%/*}" "apache-flink-libraries==$version"
    if [ ! -d "$FLINK_HOME" ] || ! dpkg -s "${debs[@]}" > /dev/null 2>&1; then
        skip "release_flink: Flink $version or ${debs[*]} is not installed"
        return 1
    fi
    # In a copy, so that no other stage loses the client that it runs.
    mkdir "$job"
    git ls-files -z -co --exclude-standard proto | tar -c --null -T - | tar -x -C "$job"
    awk '/^```java$/ { on = 1; next } /^```$/ { on = 0 } on' "$page" > "$job/OutflowByMinute.java"
    grep -E '^(mvn|cp|javac|jar) ' "$page" > "$job/build.sh"
    MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC" env -C "$job" bash -e build.sh > "$scratch/job.out" 2>&1 || fail "$(tail -60 "$scratch/job.out")"
    if jar --list --file "$FLINK_JOB" | grep '\.class$' | grep -vE '^(tercet/flink/|OutflowByMinute)'; then
        fail "the source's jar has classes that a job may have, too"
    fi
}

# suite NAME CODE [OPTION...] -- ADAPTER...: runs the conformance suite, which must end with this exit code.
suite() {
    local name=$1 wanted=$2 code=0
    shift 2
    "$chaos" clients --out "$scratch/suite/$name" "$@" > "$scratch/$name.suite" 2>&1 || code=$?
    printf '\n--- the suite: %s\n%s\n' "$name" "$(cat "$scratch/$name.suite")"
    [ "$code" = "$wanted" ] || fail "the suite has ended with $code for $name, not $wanted: $(tail -20 "$scratch/suite/$name/adapter.log")"
    # The name of a released client ends with its commit.
    [[ $name =~ -[0-9a-f]{7}$ ]] || ! grep -q '^warning ' "$scratch/$name.suite" || fail "the client for $name lacks a part of today's protocol"
}

# combines NAME...: these clients have sent appends together in their run of the suite.
combines() {
    local name
    for name in "$@"; do
        grep -q '^combined  *[1-9]' "$scratch/$name.suite" || fail "the client for $name has combined no appends"
    done
}

# reads_by_time NAME...: the suite has checked these clients' reads by time.
reads_by_time() {
    local name
    for name in "$@"; do
        grep -q '^by time  *[1-9]' "$scratch/$name.suite" || fail "the client for $name has not read by time"
    done
}

# blocks_of LANGUAGE WHICH: the code on a client's page, for the ports of serve_dev. WHICH is `first` or `others`.
blocks_of() {
    awk -v fence='```'"$1" -v which="$2" '$0 == fence { on = 1; count++; next } /^```$/ { on = 0 } on && (count == 1) == (which == "first")' \
        "$clients/$1/README.md" | sed "s/127.0.0.1:72/127.0.0.1:$((base_port / 100 + 2))/g"
}

# prints WANTED COMMAND...
prints() {
    local wanted=$1 said
    shift
    said=$("$@")
    # shellcheck disable=SC2053 # WANTED is a pattern.
    [[ $said == $wanted ]] || fail "$* has printed: $said"
}

# Each page's first payment is booked, and replayed the second time. That run goes on with the page's other code.
client_pages() {
    local language quick=(-XX:TieredStopAtLevel=1)
    for language in python java go; do
        blocks_of "$language" first > "$scratch/first.$language"
        [ "$(wc -l < "$scratch/first.$language")" -le 13 ] || fail "the first payment in $language has more than 13 lines"
    done
    prints "4 False" "$python" "$scratch/first.python"
    { cat "$scratch/first.python"; blocks_of python others; } > "$scratch/page.py"
    prints $'4 True\ntercet-rules 1:*' "$python" "$scratch/page.py"

    prints "4 false" "$clients/java/run" "${quick[@]}" "$scratch/first.java"
    {
        echo 'import tercet.v1.LedgerOuterClass.*;'
        head -n -3 "$scratch/first.java"
        echo 'tercet.v1.Types.Entry payment = Entries.payment("order-1", "2026-01-05", "ICBK", "BKCH", 1, "CNY");'
        blocks_of java others
        tail -n 3 "$scratch/first.java"
    } > "$scratch/Page.java"
    prints $'4 true\nnot booked: KEY_CONFLICT *\ntercet-rules 1:*' "$clients/java/run" "${quick[@]}" "$scratch/Page.java"

    "$clients/go/build" "$scratch/first.go"
    prints "4 false" "$clients/go/target/bin/first"
    prints "4 true" "$clients/go/target/bin/first"
    echo "the three pages run"
}

# The recipes of each language are one program, which prints what their page shows.
client_recipes() {
    local language
    for language in python java text; do
        awk -v fence='```'"$language" '$0 == fence { on = 1; next } /^```$/ { on = 0 } on' "$clients/RECIPES.md" \
            | sed "s/127.0.0.1:72/127.0.0.1:$((base_port / 100 + 2))/g" > "$scratch/Recipes.$language"
        [ -s "$scratch/Recipes.$language" ] || fail "RECIPES.md has no block of $language"
    done
    timeout 120 "$python" "$scratch/Recipes.python" | diff "$scratch/Recipes.text" - || fail "the recipes in Python differ from their page"
    timeout 120 "$clients/java/run" -XX:TieredStopAtLevel=1 "$scratch/Recipes.java" | diff "$scratch/Recipes.text" - \
        || fail "the recipes in Java differ from their page"
    timeout 120 "$python" "$clients/python/tests/recipes_beside_others.py" "$scratch/Recipes.python" "$scratch/Recipes.text" \
        || fail "a recipe and other callers disturb each other"
    echo "the recipes run"
}

# The examples print the same on a new journal and on their own.
client_examples() {
    local copied nodes java=("$clients/java/run" -XX:TieredStopAtLevel=1)
    nodes=$(client_address 5),$(client_address 1)
    for copied in 13 0; do
        "$python" "$clients/python/examples/clearing.py" "$nodes" | diff "$clients/clearing.expected" -
        "${java[@]}" "$clients/java/examples/Clearing.java" "$nodes" | diff "$clients/clearing.expected" -
        "$clients/go/target/bin/clearing" "$nodes" | diff "$clients/go/clearing.expected" -
        "$python" "$clients/python/examples/settle.py" "$nodes" | diff "$clients/settle.expected" -
        "${java[@]}" "$clients/java/examples/Settle.java" "$nodes" | diff "$clients/settle.expected" -
        "$clients/go/target/bin/settle" "$nodes" | diff "$clients/settle.expected" -
        CLASSPATH=/usr/share/java/h2.jar prints "copied $copied entries, up to 13" \
            "${java[@]}" "$clients/java/examples/Consumer.java" "jdbc:h2:$scratch/consumer" clearing-java "$nodes"
    done
    echo "the examples run"
}
