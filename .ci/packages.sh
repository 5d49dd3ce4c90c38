# shellcheck shell=bash disable=SC2154 # lib.sh sets $target and $scratch.
# What the stages about installing and deploying share. Sourced after lib.sh.

# install_conda NAME PACKAGE...: installs conda-forge's packages into $target/ci/NAME, once. Returns 1 if that is impossible.
install_conda() {
    local prefix=$target/ci/$1
    [ "$(cat "$prefix/installed" 2> /dev/null)" != "$prefix $*" ] || return 0
    rm -rf "$prefix"
    micromamba create -q -y -p "$prefix" --override-channels -c conda-forge "${@:2}" || return 1
    echo "$prefix $*" > "$prefix/installed"
}

# unpack_crates DIR [OPTION...]: packages the crates, and unpacks them into DIR.
unpack_crates() {
    local crate
    cargo package --quiet --workspace --exclude tercet-generate --no-verify --allow-dirty --target-dir "$scratch/crates" "${@:2}"
    mkdir -p "$1"
    # With the present time: Cargo goes by it, and a packaged file always has the same.
    for crate in "$scratch"/crates/package/*.crate; do tar -xmzf "$crate" -C "$1"; done
}

# check_crates DIR: each unpacked crate has the licence, and every file that its code embeds outside tests.
check_crates() {
    local crate file embedded count=0
    for crate in "$1"/*/; do
        cmp LICENSE "$crate/LICENSE"
    done
    while IFS='"' read -r file embedded; do
        crate=${file%%/src/*}
        embedded=$(realpath -m "$(dirname "$file")/$embedded")
        [[ -f $embedded && $embedded == "$(realpath "$crate")"/* ]] || fail "${file#"$1"/} embeds a file that its crate lacks: $embedded"
        count=$((count + 1))
    done < <(find "$1"/*/src -name '*.rs' ! -name tests.rs ! -path '*/src/tests/*' ! -path '*/src/*/tests/*' -exec awk -F '"' '
        FNR == 1 { in_tests = 0 }
        /^(pub.* )?mod tests \{/ { in_tests = 1 }
        !in_tests && match($0, /include_(str|bytes)!\("[^"]*/) { split(substr($0, RSTART, RLENGTH), part); print FILENAME "\"" part[2] }' {} +)
    [ "$count" != 0 ] || fail "no embedded file was found"
    echo "the crates have the licence and their $count embedded files"
}

# Any word of systemd-analyze is a failure: it exits with 0 after a setting that it does not understand.
verify_units() {
    local unit
    mkdir "$scratch/units"
    for unit in node/deploy/systemd/*.{service,timer}; do
        # The program has to exist.
        sed 's#^ExecStart=/usr/bin/tercet #ExecStart=/bin/true #' "$unit" > "$scratch/units/${unit##*/}"
    done
    SYSTEMD_UNIT_PATH=$scratch/units: systemd-analyze verify --man=no --recursive-errors=no tercet@a1.service tercet-backup.service \
        tercet-{calendar,backup-prune,backup-verify,import@AAAACNBJ,deliver@interbank}.{service,timer} 2>&1 | tee "$scratch/verify.out"
    [ ! -s "$scratch/verify.out" ] || fail "systemd-analyze has objections"
    echo "systemd-analyze accepts the units"
}

# runs_sample NAME COMMAND...: this tercet runs `dev --once` in an empty directory.
runs_sample() {
    step "$1 runs dev --once"
    mkdir "$scratch/run"
    reserve_ports
    env -C "$scratch/run" "${@:2}" dev --once --base-port "$base_port" > "$scratch/dev.out"
    check_sample "$scratch/dev.out"
    rm -rf "$scratch/run"
}

# check_documents DIR: a package's documents have no dead link, the .proto files, and the licences of libraries, also of those in C.
check_documents() {
    local links=$PWD/.ci/links.py pages
    mapfile -t pages < <(find "$1" -name '*.md' -printf '%P\n')
    env -C "$1" "$python" "$links" "${pages[@]}"
    diff -r proto/proto "$1/proto/proto"
    grep -q '^tokio .*; MIT; .*\[[0-9]*\]$' "$1/THIRD-PARTY-NOTICES" || fail "the notices lack tokio's licence"
    grep -q 'Zstandard' "$1/THIRD-PARTY-NOTICES" || fail "the notices lack the licence of zstd's C library"
    ! grep -q '^proptest ' "$1/THIRD-PARTY-NOTICES" || fail "the notices list what only tests need"
}

# check_packages DIR: the tarball, the deb and the rpm in DIR have the same files, and their program runs.
check_packages() {
    local libraries=$target/ci/sysroot/x86_64-conda-linux-gnu/sysroot/lib64
    step "the tarball, the deb and the rpm have the same files"
    (cd "$1" && sha256sum --check SHA256SUMS)
    mkdir "$scratch/tar" "$scratch/deb" "$scratch/rpm"
    tar -xzf "$1"/*.tar.gz -C "$scratch/tar" --strip-components=1
    dpkg-deb -x "$1"/*.deb "$scratch/deb"
    (cd "$scratch/deb" && find usr -type f -exec sha256sum {} + | sed 's#  # /#' | sort) > "$scratch/deb.files"
    rpm --dbpath "$scratch/rpm" -qp --dump "$1"/*.rpm | awk '$5 ~ /^010/ { print $4, $1 }' | sort | diff "$scratch/deb.files" -
    # The tarball's units name /usr/local.
    diff -r -I /usr/ "$scratch/deb/usr" "$scratch/tar"
    ! grep -rE '/usr/(bin|share)/' "$scratch/tar/lib/systemd" || fail "a unit of the tarball names a path of the deb"
    gzip -t "$scratch"/deb/usr/share/man/man1/{tercet,tercet-serve,tercet-backup-run}.1.gz
    diff -r -x __pycache__ node/deploy/ansible "$scratch/tar/share/tercet/ansible"
    grep -q serve "$scratch/deb/usr/share/bash-completion/completions/tercet"
    if python_for "the packages' documents"; then check_documents "$scratch/deb/usr/share/doc/tercet"; fi
    runs_sample "the deb's program" "$scratch/deb/usr/bin/tercet"
    if [ "$(uname -m)" = x86_64 ] && install_conda sysroot sysroot_linux-64=2.28; then
        runs_sample "the tarball's program under glibc 2.28" \
            "$libraries/ld-2.28.so" --inhibit-cache --library-path "$libraries" "$scratch/tar/bin/tercet"
    else
        skip "the tarball under glibc 2.28: it needs x86-64, micromamba and sysroot_linux-64"
    fi
}

# cargo_install NAME ARGUMENT...: installs into $scratch/NAME. It shows that the sources are complete, which needs no second optimised build.
cargo_install() {
    env -C "$scratch" \
        cargo install --locked --profile dev --target-dir "$target/ci/install" --root "$scratch/$1" "${@:2}"
}

# commit_tree DIR: makes DIR a repository with the working tree as its only commit.
commit_tree() {
    local git=(git --git-dir "$1" --work-tree . -c user.name=ci -c user.email=ci@localhost -c commit.gpgsign=false)
    rm -rf "$1"
    git init -q --bare "$1"
    git ls-files -z --cached --others --exclude-standard | "${git[@]}" update-index -z --add --remove --stdin
    "${git[@]}" commit -q -m "The working tree"
}

# link_crates DIR: lets the unpacked tercet-node find the crates beside it, as it would in a registry. Its libraries keep their versions.
link_crates() {
    local crate name node=("$1"/tercet-node-*)
    mkdir "${node[0]}/.cargo"
    {
        echo "[patch.crates-io]"
        for crate in "$1"/*; do
            name=${crate##*/}
            name=${name%%-[0-9]*.*}
            ! grep -q "^ \"$name\",$" "${node[0]}/Cargo.lock" || echo "$name = { path = \"$crate\" }"
        done
    } > "${node[0]}/.cargo/config.toml"
    (cd "${node[0]}" && cargo metadata --format-version 1 > /dev/null)
}
