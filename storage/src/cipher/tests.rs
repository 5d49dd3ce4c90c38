//! Tests of keys and encrypted files.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read as _, Write as _};
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::{aead, hkdf};

use super::block::STORED_BLOCK_BYTES as STORED;
use super::*;
use crate::archive::Source as _;
use crate::folder::{DirFolder, Folder, SimFolder};

const PLAIN: usize = PLAIN_BLOCK_BYTES;

fn key(byte: u8) -> Key {
    Key::from_bytes([byte; 32])
}

fn content(length: usize) -> Vec<u8> {
    (1..=251).cycle().take(length).collect()
}

fn mend_crc(block: &mut [u8]) {
    let crc = crc32fast::hash(&block[12..]);
    block[8..12].copy_from_slice(&crc.to_le_bytes());
}

/// Reads as FORMAT.md says, with none of this module's code.
#[test]
fn the_bytes_are_as_documented() {
    let expand = |info: &[&[u8]]| {
        let (prk, mut out) = (hkdf::Prk::new_less_safe(hkdf::HKDF_SHA256, &[7; 32]), [0; 32]);
        prk.expand(info, hkdf::HKDF_SHA256).unwrap().fill(&mut out).unwrap();
        out
    };
    let stored = encrypt(&key(7), "a/b", &content(PLAIN + 5)).unwrap();
    let mut read = Vec::new();
    for (number, block) in (0_u64..).zip(stored.chunks(4160)) {
        assert_eq!(block[..8], *b"TERCETE1");
        assert_eq!(block[8..12], crc32fast::hash(&block[12..]).to_le_bytes());
        assert_eq!(block[12..20], expand(&[b"tercet key id\0"])[..8]);
        let secret = expand(&[b"tercet file\0", &block[20..36], b"a/b"]);
        let cipher = aead::LessSafeKey::new(aead::UnboundKey::new(&aead::AES_256_GCM, &secret).unwrap());
        let nonce = aead::Nonce::try_assume_unique_for_key(&block[36..48]).unwrap();
        let mut sealed = [&block[64..], &block[48..64]].concat();
        read.extend_from_slice(
            cipher.open_in_place(nonce, aead::Aad::from(number.to_le_bytes()), &mut sealed).unwrap(),
        );
    }
    assert_eq!(read, content(PLAIN + 5));
}

#[test]
fn every_length_and_range_is_read_as_it_was_written() {
    for length in [0, 1, PLAIN - 1, PLAIN, PLAIN + 1, 64 * PLAIN, 70 * PLAIN + 9] {
        let plain = content(length);
        let stored = encrypt(&key(1), "name", &plain).unwrap();
        assert_eq!(
            (stored_len(length as u64), plain_len(stored.len() as u64)),
            (stored.len() as u64, length as u64)
        );
        assert_eq!(key_of(&stored), Ok(key(1).id()));
        assert_eq!(decrypt(&key(1), "name", &stored[..]).unwrap(), plain);
        let source = Decrypted::new(stored, &key(1), "name").unwrap();
        let ends = [0, 1, PLAIN - 1, PLAIN, 2 * PLAIN + 3, length / 2, length].map(|end| end.min(length));
        for (start, end) in ends.iter().flat_map(|start| ends.map(|end| (*start, end.max(*start)))) {
            let mut read = vec![0; end - start];
            source.read_at(start as u64, &mut read).unwrap();
            assert_eq!(read, plain[start..end]);
        }
        assert_eq!(source.read_at(length as u64, &mut [0]).unwrap_err().kind(), ErrorKind::UnexpectedEof);
    }
}

#[test]
fn rot_tampering_and_another_key_are_told_apart() {
    let [stored, again] = [(); 2].map(|()| encrypt(&key(1), "name", &content(2 * PLAIN + 10)).unwrap());
    let after = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut changed = stored.clone();
        change(&mut changed);
        decrypt(&key(1), "name", changed).unwrap_err()
    };
    for at in (0..70).chain(STORED - 5..STORED + 70).chain(2 * STORED..stored.len()) {
        assert_eq!(after(&|bytes| bytes[at] ^= 1), CipherError::Damaged { block: (at / STORED) as u64 });
    }
    let second = STORED..2 * STORED;
    for at in [20, 36, 48, 64] {
        let forge = |bytes: &mut Vec<u8>| {
            bytes[STORED + at] ^= 1;
            mend_crc(&mut bytes[second.clone()]);
        };
        assert_eq!(after(&forge), CipherError::Tampered { block: 1 });
    }
    assert_eq!(after(&|bytes| bytes[..2 * STORED].rotate_left(STORED)), CipherError::Tampered { block: 0 });
    let splice = |bytes: &mut Vec<u8>| bytes[second.clone()].copy_from_slice(&again[second.clone()]);
    assert_eq!(after(&splice), CipherError::Tampered { block: 1 }, "a salt is used once");
    for length in [0, STORED, 2 * STORED] {
        assert_eq!(after(&|bytes| bytes.truncate(length)), CipherError::Truncated);
    }
    assert_eq!(after(&|bytes| bytes.truncate(STORED + 99)), CipherError::Damaged { block: 1 });
    assert_eq!(decrypt(&key(1), "other", &stored[..]), Err(CipherError::Tampered { block: 0 }));
    assert_eq!(decrypt(&key(2), "name", &stored[..]), Err(CipherError::OtherKey(key(1).id())));
}

#[test]
fn a_folder_shows_plain_bytes_after_every_sync() {
    let dir = tempfile::tempdir().unwrap();
    for files in [folder(DirFolder::new(dir.path()), Some(&key(1))), folder(SimFolder::new(1), Some(&key(1)))]
    {
        let (plain, mut written) = (content(300 * PLAIN), 0);
        let mut file = files.create_uncached("a/file").unwrap();
        for end in [0, 76, PLAIN, PLAIN + 1, 64 * PLAIN, 300 * PLAIN - 7] {
            file.write_all(&plain[written..end]).unwrap();
            file.write_back().unwrap();
            file.sync().unwrap();
            written = end;
            let (mut streamed, mut ranged) = (Vec::new(), vec![0; end / 2]);
            files.read_uncached("a/file").unwrap().read_to_end(&mut streamed).unwrap();
            files.read_at("a/file", (end - ranged.len()) as u64, &mut ranged).unwrap();
            assert!(streamed == plain[..end] && streamed.ends_with(&ranged), "{end} bytes");
            assert_eq!(files.len("a/file").unwrap(), end as u64);
            assert_eq!(files.list("a").unwrap()[0].bytes, Some(end as u64));
            assert_eq!(
                files.read_at("a/file", end as u64, &mut [0]).unwrap_err().kind(),
                ErrorKind::UnexpectedEof
            );
        }
        drop(file);
        files.rename("a/file", "b").unwrap();
        for keep in [2 * PLAIN + 5, 2 * PLAIN, 0] {
            files.resume("b", keep as u64).unwrap().write_all(b"end").unwrap();
            assert_eq!(files.read("b").unwrap(), [&plain[..keep], b"end"].concat());
        }
    }
}

#[test]
fn damage_in_a_folder_stays_in_its_block_and_tampering_is_counted() {
    let (disk, key) = (SimFolder::new(1), key(1));
    let files = EncryptedFolder::new(Arc::new(disk.clone()), &key);
    files.replace("file", &content(3 * PLAIN)).unwrap();
    let readable = || [0, 1, 2].map(|block| files.read_at("file", block * 4096, &mut [0; PLAIN]).is_ok());
    disk.damage("file", |bytes| bytes[100] ^= 1).unwrap();
    assert_eq!((readable(), key.tamperings()), ([false, true, true], 0));
    disk.damage("file", |bytes| mend_crc(&mut bytes[..STORED])).unwrap();
    assert_eq!((readable(), key.tamperings()), ([false, true, true], 1));
    disk.damage("file", |bytes| bytes[3 * STORED + 50] ^= 1).unwrap();
    assert_eq!(files.len("file").unwrap_err().kind(), ErrorKind::InvalidData);
    disk.damage("file", |bytes| bytes.truncate(2 * STORED + 100)).unwrap();
    assert_eq!(readable(), [false, true, false]);
}

/// Whatever a crash leaves, the file goes on from there or is begun anew, and no two blocks that ever reached the disk share a nonce.
#[test]
fn no_nonce_is_used_twice_after_a_crash() {
    let plain = content(3 * PLAIN + 100);
    let mut seen = std::collections::BTreeMap::new();
    let mut note = |disk: &SimFolder| {
        let stored = disk.read("part").unwrap_or_default();
        for block in stored.chunks(STORED).filter(|block| key_of(block).is_ok()) {
            assert_eq!(seen.entry(block[20..48].to_vec()).or_insert(block.to_vec()), block);
        }
    };
    let mut resumed = BTreeSet::new();
    for seed in 0..60 {
        let disk = SimFolder::new(seed);
        let mut file = folder(disk.clone(), Some(&key(1))).create("part").unwrap();
        disk.sync_dir("").unwrap();
        disk.stop_after(seed % 15);
        for piece in plain.chunks(3_000) {
            drop(file.write_all(piece).and_then(|()| file.sync()));
            note(&disk);
        }
        let disk = disk.after_power_loss();
        let files = folder(disk.clone(), Some(&key(1)));
        let open = files.len("part").and_then(|held| Ok((files.resume("part", held)?, held)));
        let (mut file, held) = open.unwrap_or_else(|_| (files.create("part").unwrap(), 0));
        let held = usize::try_from(held).unwrap();
        file.write_all(&vec![0; plain.len() - held]).and_then(|()| file.sync()).unwrap();
        note(&disk);
        assert_eq!(files.read("part").unwrap(), [&plain[..held], &vec![0; plain.len() - held]].concat());
        resumed.insert(held);
    }
    assert!(resumed.len() > 3, "{resumed:?}");
}

#[test]
fn a_key_file_is_read_as_people_make_it() {
    let secret: [u8; 32] = std::array::from_fn(|at| 0xe0 + u8::try_from(at).unwrap());
    let hex: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    let base64 = "4OHi4+Tl5ufo6err7O3u7/Dx8vP09fb3+Pn6+/z9/v8=";
    let wide: Vec<u8> = format!("\u{feff}{hex}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let texts = [
        format!("{hex}\n"),
        format!("\u{feff}{}\r\n", hex.to_uppercase()),
        format!("{base64}\n"),
        base64.replace("8=", "9="),
        base64.replace('+', "-").replace('/', "_").replace('=', ""),
    ];
    for content in texts.map(String::into_bytes).into_iter().chain([secret.to_vec(), wide]) {
        assert_eq!(source::parse(&content), Some(secret), "{content:?}");
    }
    let phrase = b"correct horse battery staple 123";
    for content in [&b""[..], b"\n", &secret[..31], &hex.as_bytes()[..32], &hex.as_bytes()[..62], phrase] {
        assert_eq!(source::parse(content), None, "{content:?}");
    }
    let (key, text) = new_key_text().unwrap();
    assert_eq!(source::parse(text.as_bytes()).map(Key::from_bytes), Some(key));
}

#[test]
fn any_key_that_can_be_had_unlocks_and_errors_show_no_secret() {
    let digits = "01".repeat(32);
    let [works, fails] =
        ["", "; exit 3"].map(|end| KeySource::Command(format!("echo {digits}; echo {digits} >&2{end}")));
    let keys = WrappingKeys::load(&[fails, works]);
    let (own, told) = (key(9), keys.all().unwrap_err().to_string());
    assert!(told.contains("exit status: 3") && !format!("{told}{keys:?}").contains("0101"), "{told}");
    let wrapped = [1, 2].map(|wrapper| wrap_key(&own, &key(wrapper)).unwrap());
    assert_eq!(keys.unlock(own.id(), &wrapped), Ok(own.clone()));
    let with = |bytes: &[u8], id| {
        WrappingKeys::from(bytes.iter().map(|byte| key(*byte)).collect::<Vec<_>>()).unlock(id, &wrapped[..1])
    };
    assert_eq!(with(&[], own.id()), Err(KeyError::Missing));
    assert_eq!(
        with(&[3], own.id()),
        Err(KeyError::Wrong { needed: vec![key(1).id()], given: vec![key(3).id()] })
    );
    assert_eq!(with(&[1], key(8).id()), Err(KeyError::Damaged(key(8).id())));
    assert!(
        source::run("sleep 600", Duration::from_millis(20)).unwrap_err().to_string().contains("not ended")
    );
}
