# Copies the records of a profile (llvm-profdata's text format) to all four codegen units of their crate.
#
# A private function is named after its unit, as in `tercet_node.52a7-cgu.1;name`. rustc numbers the units by their size, so a small change
# to the code can renumber them, and all those functions would silently lose their profile.
BEGIN { RS = ""; FS = "\n"; ORS = "\n\n" }

# Whether the function ran often enough to be worth the copies. Its counters follow their number, up to the next comment.
function is_warm(line) {
    for (line = 7; line <= NF && $line !~ /^#/; line++) if ($line + 0 >= 10000) return 1
    return 0
}

$1 ~ /^tercet_(node|proto|storage)\.[0-9a-f]+-cgu\.[0-3];/ && is_warm() {
    for (unit = 0; unit < 4; unit++) {
        sub(/-cgu\.[0-3];/, "-cgu." unit ";")
        print
    }
    next
}

{ print }
