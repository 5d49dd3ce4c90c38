//! What is in a directory after a write, and whose it is. `chaos/acceptance/storage/trial_durable.py` looks at the syncs.

use std::fs::{self, Permissions};
use std::io::{ErrorKind, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};

use super::owner::heir;
use super::sharing::{Seen, Sharing};
use super::*;

const SERVICE: u32 = 4_321;

fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> =
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

fn text(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o777
}

fn uid(path: impl AsRef<Path>) -> u32 {
    fs::symlink_metadata(path).unwrap().uid()
}

/// A directory of another user in one of root's. None: only root can make that.
fn service_tree() -> Option<(tempfile::TempDir, PathBuf)> {
    let top = tempfile::tempdir().unwrap();
    fs::set_permissions(top.path(), Permissions::from_mode(0o755)).unwrap();
    let tree = top.path().join("service");
    make_dirs(&tree, Access::Private).unwrap();
    chown(&tree, Some(SERVICE), Some(SERVICE + 1)).ok().map(|()| (top, tree))
}

#[test]
fn root_gives_a_file_to_the_owner_of_its_tree() {
    let seen = |uid, mode| Seen { uid, gid: uid + 1, mode };
    let (root, tmp, service) = (seen(0, 0o755), seen(0, 0o1777), seen(7, 0o700));
    let file = |uid| Some(seen(uid, 0o600));
    for (case, access, replaced, dirs, expected) in [
        ("a data directory", Access::Private, None, &[service, root][..], Some(7)),
        ("root's own", Access::Private, None, &[root], None),
        ("root's own within another's", Access::Private, None, &[root, service], None),
        ("a file that root has left", Access::Private, file(0), &[service], Some(7)),
        ("a colleague's report", Access::Ordinary, file(8), &[seen(7, 0o770)], Some(8)),
        ("the service's key in /etc", Access::Key, file(7), &[root, root], Some(7)),
        ("a user's sticky folder", Access::Ordinary, None, &[seen(7, 0o1770)], None),
        ("a user's open folder", Access::Ordinary, None, &[seen(7, 0o777)], None),
        ("a stranger's file in /tmp", Access::Ordinary, file(7), &[tmp], None),
        ("a backup below /tmp", Access::Private, None, &[service, tmp], Some(7)),
        ("a key in the service's folder", Access::Key, None, &[service, service, root, tmp], Some(7)),
        ("a key in a folder that anybody could make", Access::Key, None, &[service, service, tmp], None),
        ("a key over a file that a group could make", Access::Key, file(7), &[seen(0, 0o775)], None),
        ("an authority's key", Access::Own, file(7), &[service, root], None),
    ] {
        assert_eq!(heir(access, replaced, dirs), expected.map(|uid| Owner { uid, gid: uid + 1 }), "{case}");
    }
}

#[test]
fn all_that_root_creates_in_a_tree_is_its_owners() {
    let Some((top, tree)) = service_tree() else { return };
    let deep = tree.join("a/b");
    make_dirs(&deep, Access::Private).unwrap();
    NewFile::new(deep.join("key"), Access::Key).never_replacing().put(b"k").unwrap();
    write(&deep.join("report"), b"r").unwrap();
    Stream::create(&deep.join("receipts")).unwrap();
    open(&deep.join("LOCK"), Access::Private, rustix::fs::OFlags::RDWR).unwrap();
    for name in ["..", ".", "key", "report", "receipts", "LOCK"] {
        let found = fs::metadata(deep.join(name)).unwrap();
        assert_eq!((found.uid(), found.gid()), (SERVICE, SERVICE + 1), "{name}");
    }
    assert_eq!((names(&tree), mode(&deep)), (vec!["a".to_owned()], 0o700));

    make_dirs(&tree.join("above/own"), Access::Own).unwrap();
    assert_eq!((uid(tree.join("above")), uid(tree.join("above/own"))), (SERVICE, 0));
    fs::set_permissions(top.path(), Permissions::from_mode(0o1777)).unwrap();
    NewFile::new(deep.join("planted"), Access::Key).put(b"k").unwrap();
    assert_eq!(uid(deep.join("planted")), 0);
}

#[test]
fn nothing_is_given_away_through_a_link() {
    let Some((top, tree)) = service_tree() else { return };
    let (roots, built) = (top.path().join("roots"), tree.join("built"));
    fs::create_dir_all(built.join("index")).unwrap();
    fs::write(built.join("index/slab"), "").unwrap();
    fs::write(&roots, "root's").unwrap();
    symlink(&roots, built.join("soft")).unwrap();
    symlink(top.path(), built.join("up")).unwrap();
    fs::hard_link(&roots, built.join("hard")).unwrap();
    sync_tree(&built, Owner::of_tree(&tree.join("not/yet"))).unwrap();
    assert_eq!([uid(&built), uid(built.join("index")), uid(built.join("index/slab"))], [SERVICE; 3]);

    assert!(open(&built.join("soft"), Access::Private, rustix::fs::OFlags::RDWR).is_err());
    open(&built.join("hard"), Access::Private, rustix::fs::OFlags::RDWR).unwrap();
    write(&built.join("soft"), b"through").unwrap();
    write(&built.join("up/new"), b"").unwrap();
    assert_eq!([uid(&roots), uid(top.path()), uid(top.path().join("new"))], [0; 3]);
}

#[test]
fn a_file_is_the_old_one_until_its_commit_and_a_failure_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    write(&path, b"old").unwrap();
    let long = "x".repeat(100_000);
    let begun = || {
        let mut file = NewFile::new(&path, Access::Ordinary);
        [&b"<"[..], long.as_bytes(), b">"].iter().for_each(|bytes| file.write_all(bytes).unwrap());
        file
    };
    drop(begun());
    assert_eq!(begun().never_replacing().commit().unwrap_err().kind(), ErrorKind::AlreadyExists);
    assert_eq!((text(&path), names(dir.path())), ("old".to_owned(), vec!["file".to_owned()]));

    begun().commit().unwrap();
    assert_eq!(text(&path), format!("<{long}>"));
    fs::write(dir.path().join("file.new"), "of a killed writer").unwrap();
    NewFile::new(&path, Access::Private).via(dir.path().join("file.new")).put(b"new").unwrap();
    assert_eq!((text(&path), mode(&path), names(dir.path()).len()), ("new".to_owned(), 0o600, 1));
}

#[test]
fn a_name_is_not_taken_from_another_file_where_renames_always_replace() {
    let dir = tempfile::tempdir().unwrap();
    let [part, taken, free] = ["part", "taken", "free"].map(|name| dir.path().join(name));
    [&part, &taken]
        .iter()
        .for_each(|path| fs::write(path, path.file_name().unwrap().as_encoded_bytes()).unwrap());
    assert_eq!(file::link_if_free(&part, &taken).unwrap_err().kind(), ErrorKind::AlreadyExists);
    file::link_if_free(&part, &free).unwrap();
    assert_eq!((text(free), text(taken), part.exists()), ("part".to_owned(), "taken".to_owned(), false));
}

#[test]
fn a_name_is_not_taken_from_an_empty_directory_where_renames_always_replace() {
    let top = tempfile::tempdir().unwrap();
    ["part", "taken"].iter().for_each(|name| fs::create_dir(top.path().join(name)).unwrap());
    let dir = fs::File::open(top.path()).unwrap();
    let rename = |to: &str| owner::rename_dir_if_free(&dir, "part".as_ref(), to.as_ref());
    assert_eq!(rename("taken").unwrap_err().kind(), ErrorKind::AlreadyExists);
    rename("free").unwrap();
    assert_eq!(names(top.path()), ["free", "taken"]);
}

#[test]
fn an_open_file_follows_the_umask_or_the_file_that_it_replaces() {
    let dir = tempfile::tempdir().unwrap();
    let (path, usual) = (dir.path().join("file"), dir.path().join("usual"));
    let _umask = sharing::UMASK.lock().unwrap();
    fs::write(&usual, "").unwrap();
    write_as(&path, Access::Open, b"1").unwrap();
    assert_eq!(mode(&path), mode(&usual));
    for kept in [0o600, 0o664] {
        fs::set_permissions(&path, Permissions::from_mode(kept)).unwrap();
        write_as(&path, Access::Open, b"2").unwrap();
        assert_eq!(mode(&path), kept);
    }
}

#[test]
fn only_a_prepared_folder_shares_its_outputs() {
    let group = |rights, is_inherited| Sharing::Group { gid: 7, rights, is_inherited };
    for (modes, expected) in [
        (&[0o755, 0o755][..], Sharing::Nobody),
        (&[0o770, 0o755], Sharing::Nobody),
        (&[0o1777], Sharing::Nobody),
        (&[0o2750], group(0o050, true)),
        (&[0o2775, 0o2750], group(0o070, true)),
        (&[0o755, 0o755, 0o2750], group(0o050, false)),
        (&[0o700, 0o2750], Sharing::Nobody),
        (&[0o755, 0o2775, 0o2750], Sharing::Nobody),
    ] {
        let dirs = modes.iter().map(|&mode| Seen { uid: 1, gid: 7, mode });
        assert_eq!(Sharing::by_modes(dirs), expected, "{modes:?}");
    }
    let list = |flags: u8, name: &[u8; 6]| {
        [&[0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, flags, 0, 0, 0, 1, 0, 0, 0, 6][..], name, &[0; 2]].concat()
    };
    let lists =
        [list(3, b"bank@x"), list(0, b"bank@x"), list(3, b"GROUP@"), list(3, b"bank@x")[..22].to_vec()];
    assert_eq!(lists.map(|list| acl::names_an_heir(&list)), [true, false, false, false]);
}

#[test]
fn an_output_gets_the_rights_of_its_folder_whatever_it_replaces() {
    for (prepared, of_file, of_dir) in [(0o755, 0o600, 0o700), (0o2750, 0o640, 0o750), (0o2770, 0o660, 0o770)]
    {
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().join(name);
        let set = |name: &str, mode| fs::set_permissions(at(name), Permissions::from_mode(mode)).unwrap();
        fs::create_dir(at("old")).unwrap();
        set("old", 0o755);
        for name in ["replaced", "emptied", "linked"] {
            fs::write(at(name), "").unwrap();
            set(name, 0o666);
        }
        symlink(at("linked"), at("link")).unwrap();
        symlink(at("missing"), at("dangling")).unwrap();
        let _ = chown(top.path(), None, Some(SERVICE));
        set("", prepared);

        for name in ["new/deep", "old/deep"] {
            make_dirs(&at(name), Access::Ordinary).unwrap();
            assert_eq!(mode(&at(name)), of_dir, "{name} in {prepared:o}");
        }
        Stream::create(&at("emptied")).unwrap();
        let written = ["file", "replaced", "link", "dangling", "new/deep/file", "old/file", "old/deep/file"];
        written.iter().for_each(|name| write(&at(name), b"x").unwrap());
        for name in written.into_iter().chain(["emptied"]) {
            let gid = |name| fs::metadata(at(name)).unwrap().gid();
            assert_eq!(mode(&at(name)), of_file, "{name} in {prepared:o}");
            assert!(of_file == 0o600 || gid(name) == gid(""), "{name} in {prepared:o}");
        }
        NewFile::new(at("key"), Access::Key).put(b"k").unwrap();
        assert_eq!(mode(&at("key")), 0o600);
    }
}

#[test]
fn an_output_may_be_a_link_a_pipe_or_a_device() {
    let dir = tempfile::tempdir().unwrap();
    let (link, real) = (dir.path().join("link"), dir.path().join("real"));
    symlink(&real, &link).unwrap();
    for content in ["the first", "next"] {
        write(&link, content.as_bytes()).unwrap();
        assert_eq!((link.is_symlink(), text(&real).as_str()), (true, content));
    }
    Stream::append(&link).unwrap().write_all(b" line").unwrap();
    assert_eq!(text(&real), "next line");

    let (mut reader, writer) = std::io::pipe().unwrap();
    write(Path::new(&format!("/proc/self/fd/{}", writer.as_raw_fd())), b"piped").unwrap();
    let mut piped = [0; 5];
    reader.read_exact(&mut piped).unwrap();
    assert_eq!(&piped, b"piped");
    Stream::create(Path::new("/dev/null")).unwrap().sync().unwrap();
}

#[test]
fn a_folder_is_replaced_as_a_whole_also_without_an_exchange() {
    for replace in [replace_dir, folder::replace_in_steps] {
        let dir = tempfile::tempdir().unwrap();
        let [new, target, aside] = ["new", "target", "aside"].map(|name| dir.path().join(name));
        for folder in [&new, &target] {
            make_dirs(&folder.join(folder.file_name().unwrap()), Access::Ordinary).unwrap();
        }
        replace(&new, &target, &aside).unwrap();
        assert_eq!([names(&target), names(&new)], [["new"], ["target"]]);
        assert!(replace(&dir.path().join("missing"), &target, &aside).is_err());
        assert_eq!(names(dir.path()), ["new", "target"]);

        // Killed between the two steps.
        fs::rename(&target, &aside).unwrap();
        recover_dir(&target, &aside).unwrap();
        assert_eq!(names(&target), ["new"]);
    }
}

#[test]
fn a_file_in_the_way_of_a_directory_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    fs::write(&file, "").unwrap();
    assert_eq!(make_dirs(&file, Access::Ordinary).unwrap_err().kind(), ErrorKind::AlreadyExists);
    assert_eq!(make_dirs(&file.join("a/b"), Access::Ordinary).unwrap_err().kind(), ErrorKind::NotADirectory);
    for fine in ["a/../b/./c/", "d/.", ""] {
        make_dirs(&dir.path().join(fine), Access::Ordinary).unwrap();
    }
    assert_eq!(names(dir.path()), ["a", "b", "d", "file"]);
}
