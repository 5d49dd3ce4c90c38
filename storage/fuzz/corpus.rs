//! Lets tests hand their valid inputs to libFuzzer, which would not get past a magic number and a checksum without them.

/// Writes the inputs into the directory of a target below `TERCET_FUZZ_CORPUS`, if that is set. `target` may be the path of its body.
pub(crate) fn seed(target: &str, inputs: &[Vec<u8>]) {
    use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

    let Some(corpus) = std::env::var_os("TERCET_FUZZ_CORPUS") else { return };
    let dir = std::path::Path::new(&corpus).join(target.rsplit("::").next().unwrap_or(target));
    std::fs::create_dir_all(&dir).expect("a writable corpus");
    for input in inputs {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(input);
        std::fs::write(dir.join(format!("seed-{hash:016x}")), input).expect("a writable corpus");
    }
}
