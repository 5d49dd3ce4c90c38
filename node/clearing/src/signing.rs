//! Signs files for banks, and checks them.
//!
//! A list `NAME.sha256` has a label, a subject and the SHA-256 of files, as `sha256sum -c` reads it. `NAME.sha256.sig` is its detached
//! signature, and `NAME.sha256.pem` the signer's certificates.
//!
//! Invariants: what is signed begins with the label, so it never counts as an approval; only what the caller names is signed; only the
//! certificates that the checking user names count, whether or not they have expired.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use tercet_base::durable::{Access, NewFile};
use tercet_base::input;
use tercet_proto::canonical::Sha256;
use tercet_proto::tls::{CERT, certificates_in, is_signed_by, sign};

use crate::text::{hex, printable};

const LABEL: &str = "# Tercet signed files, version 1\n# ";
const LIST: &str = ".sha256";
const SIGNATURE: &str = ".sha256.sig";
const CERTIFICATES: &str = ".sha256.pem";
/// The name of a list for a whole folder.
const FOLDER: &str = "files";
/// The curve SM2, 1.2.156.10197.1.301, in DER.
const SM2: [u8; 10] = [0x06, 0x08, 0x2a, 0x81, 0x1c, 0xcf, 0x55, 0x01, 0x82, 0x2d];

/// Whether a file is one of those that [`Signer::sign_folder`] writes.
pub(crate) fn is_of_folder_list(name: &str) -> bool {
    name.strip_prefix(FOLDER).is_some_and(|ending| [LIST, SIGNATURE, CERTIFICATES].contains(&ending))
}

/// Why files cannot be signed, or are not signed.
#[derive(Debug, thiserror::Error)]
pub enum SigningError {
    /// A file cannot be read or written.
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    /// The caller has named something that is no certificate, or no folder.
    #[error("{}: {why}", path.display())]
    Unusable { path: PathBuf, why: String },
    /// The key in a directory does not sign.
    #[error("{0}")]
    Key(String),
    #[error("the external signer has given no signature")]
    NoSignature,
    #[error("the signature does not fit the signer's certificate: it is another key's, or not in binary DER")]
    OtherKey,
    #[error("a signature by SM2 needs an external verifier")]
    Sm2,
    /// A file is not as it was signed.
    #[error("{}: {why}", printable(&path.to_string_lossy()))]
    Wrong { path: PathBuf, why: String },
}

fn at(path: &Path) -> impl Fn(io::Error) -> SigningError {
    move |error| SigningError::Io { path: path.to_owned(), error }
}

fn unusable(path: &Path, why: &dyn std::fmt::Display) -> SigningError {
    SigningError::Unusable { path: path.to_owned(), why: why.to_string() }
}

fn hash_of(path: &Path) -> Result<String, SigningError> {
    let (mut file, mut hasher) =
        (BufReader::with_capacity(1 << 18, File::open(path).map_err(at(path))?), Sha256::default());
    loop {
        let bytes = file.fill_buf().map_err(at(path))?;
        let count = bytes.len();
        if count == 0 {
            return Ok(hex(&hasher.finalize()));
        }
        hasher.update(bytes);
        file.consume(count);
    }
}

/// The first certificate of a file.
#[derive(Debug)]
struct Certificate {
    der: Vec<u8>,
    /// The file's certificates, without a key that it may have, too.
    pem: String,
}

impl Certificate {
    fn read(path: &Path) -> Result<Self, SigningError> {
        const END: &str = "-----END CERTIFICATE-----";
        let refused = |why: &dyn std::fmt::Display| unusable(path, why);
        let text =
            String::from_utf8_lossy(&input::read(path, input::SMALL).map_err(|error| refused(&error))?)
                .into_owned();
        let blocks = text.split_inclusive(END).filter(|part| part.ends_with(END));
        let pem: String = blocks
            .filter_map(|part| Some([&part[part.rfind("-----BEGIN CERTIFICATE-----")?..], "\n"]))
            .flatten()
            .collect();
        let all = certificates_in(pem.as_bytes()).map_err(|why| refused(&why))?;
        Ok(Self { der: all.first().map(|first| first.to_vec()).unwrap_or_default(), pem })
    }

    /// Tercet has no code for these.
    fn is_sm2(&self) -> bool {
        self.der.windows(SM2.len()).any(|part| part == SM2)
    }
}

/// Whether a command has printed two numbers of 256 bits in some encoding, and not a message.
fn may_be_sm2(signature: &[u8]) -> bool {
    let is_message = str::from_utf8(signature)
        .is_ok_and(|text| !text.starts_with("-----BEGIN ") && text.trim().contains(' '));
    signature.len() >= 64 && !is_message
}

/// Signs a text outside of this program, as an HSM does. None: it has failed.
pub type ExternalSigner = Box<dyn Fn(&[u8]) -> Result<Option<Vec<u8>>, SigningError> + Send + Sync>;

/// Says whether the file at this path has a valid signature of a text.
pub type ExternalVerifier = Box<dyn Fn(&[u8], &Path) -> Result<bool, SigningError> + Send + Sync>;

enum Key {
    Directory(PathBuf),
    External(ExternalSigner),
}

/// Signs lists of files.
pub struct Signer {
    key: Key,
    certificate: Option<Certificate>,
}

impl Signer {
    /// Signs with the key and the certificate in a directory. The key is tried, so that a wrong one fails before anything is done.
    pub fn from_directory(dir: &Path) -> Result<Self, SigningError> {
        let certificate = Some(Certificate::read(&dir.join(CERT))?);
        let signer = Self { key: Key::Directory(dir.to_owned()), certificate };
        signer.signature(LABEL.as_bytes()).map(|_| signer)
    }

    /// Signs by other means. The certificate is put beside each signature, and checks it unless it is SM2.
    pub fn external(sign: ExternalSigner, certificate: Option<&Path>) -> Result<Self, SigningError> {
        Ok(Self { key: Key::External(sign), certificate: certificate.map(Certificate::read).transpose()? })
    }

    fn signature(&self, text: &[u8]) -> Result<Vec<u8>, SigningError> {
        let signature = match &self.key {
            Key::Directory(dir) => sign(dir, text).map_err(|error| SigningError::Key(error.to_string()))?,
            Key::External(sign) => {
                sign(text)?.filter(|signature| !signature.is_empty()).ok_or(SigningError::NoSignature)?
            }
        };
        let fits = |it: &Certificate| {
            if it.is_sm2() { may_be_sm2(&signature) } else { is_signed_by(&it.der, text, &signature) }
        };
        match self.certificate.as_ref().filter(|it| !fits(it)) {
            Some(_) => Err(SigningError::OtherKey),
            None => Ok(signature),
        }
    }

    /// Writes the list `name` of some files in `dir` into `lists`. The same list of the same signer keeps a signature that is valid.
    /// One by SM2 cannot be checked here, so it is made again.
    fn sign<'a>(
        &self,
        lists: &Path,
        name: &str,
        subject: &str,
        dir: &Path,
        files: impl Iterator<Item = &'a str>,
    ) -> Result<(), SigningError> {
        let mut text = format!("{LABEL}{}\n", printable(subject));
        for file in files {
            text.extend([&hash_of(&dir.join(file))?, "  ", file, "\n"]);
        }
        let path = |ending| lists.join(format!("{name}{ending}"));
        let has = |ending, content: &str| {
            input::read(&path(ending), input::LARGE).is_ok_and(|found| found == content.as_bytes())
        };
        let is_kept = |it: &Certificate| {
            let is_valid =
                |signature: Vec<u8>| !it.is_sm2() && is_signed_by(&it.der, text.as_bytes(), &signature);
            has(CERTIFICATES, &it.pem) && input::read(&path(SIGNATURE), input::SMALL).is_ok_and(is_valid)
        };
        if has(LIST, &text) && self.certificate.as_ref().is_some_and(is_kept) {
            return Ok(());
        }
        let put = |ending, bytes: &[u8]| {
            NewFile::new(path(ending), Access::Ordinary).put(bytes).map_err(at(&path(ending)))
        };
        put(SIGNATURE, &self.signature(text.as_bytes())?)?;
        self.certificate.iter().try_for_each(|it| put(CERTIFICATES, it.pem.as_bytes()))?;
        put(LIST, text.as_bytes())
    }

    /// Signs files of `dir` by one list, which goes into the folder `lists`.
    pub(crate) fn sign_folder<'a>(
        &self,
        lists: &Path,
        subject: &str,
        dir: &Path,
        files: impl Iterator<Item = &'a str>,
    ) -> Result<(), SigningError> {
        self.sign(lists, FOLDER, subject, dir, files)
    }

    /// Signs each file by a list beside it, for a folder that grows or whose files go to several receivers.
    pub fn sign_each<'a>(
        &self,
        journal: &str,
        files: impl IntoIterator<Item = &'a PathBuf>,
    ) -> Result<(), SigningError> {
        files.into_iter().try_for_each(|path| {
            let (dir, name) =
                (path.parent().unwrap_or(path), path.file_name().unwrap_or_default().to_string_lossy());
            self.sign(dir, &name, &format!("journal {journal}, file {name}"), dir, [&*name].into_iter())
        })
    }
}

/// Checks lists of files.
pub struct Trust {
    certificates: Vec<Certificate>,
    external: Option<ExternalVerifier>,
}

/// What a folder's signatures say.
#[derive(Debug)]
pub struct Signed {
    pub files: usize,
    pub subjects: Vec<String>,
}

fn wrong(path: &Path, why: impl std::fmt::Display) -> SigningError {
    SigningError::Wrong { path: path.to_owned(), why: why.to_string() }
}

impl Trust {
    /// Accepts the signatures of these certificates' keys.
    pub fn in_certificates(paths: &[PathBuf]) -> Result<Self, SigningError> {
        let certificates: Vec<_> =
            paths.iter().map(|path| Certificate::read(path)).collect::<Result<_, _>>()?;
        if certificates.iter().any(Certificate::is_sm2) {
            return Err(SigningError::Sm2);
        }
        Ok(Self { certificates, external: None })
    }

    /// Accepts the signatures that `verify` accepts.
    #[must_use]
    pub fn external(verify: ExternalVerifier) -> Self {
        Self { certificates: Vec::new(), external: Some(verify) }
    }

    /// The subject of a list that is signed, and its hashes by file.
    fn list(&self, lists: &Path, name: &str) -> Result<(String, BTreeMap<String, String>), SigningError> {
        let [list, signature] = [LIST, SIGNATURE].map(|ending| lists.join(format!("{name}{ending}")));
        let read = |path: &Path, limit| input::read(path, limit).map_err(|error| wrong(path, error));
        let (text, bytes) = (read(&list, input::LARGE)?, read(&signature, input::SMALL)?);
        let is_signed = match &self.external {
            Some(verify) => verify(&text, &signature)?,
            None => self.certificates.iter().any(|it| is_signed_by(&it.der, &text, &bytes)),
        };
        if !is_signed {
            return Err(wrong(&list, "the signer has not signed it: it is changed, or somebody else's"));
        }
        let parse = || {
            let mut lines = str::from_utf8(&text).ok()?.strip_prefix(LABEL)?.lines();
            let subject = lines.next()?.to_owned();
            let hashes = lines
                .map(|line| line.split_once("  ").map(|(hash, file)| (file.to_owned(), hash.to_owned())));
            Some((subject, hashes.collect::<Option<_>>()?))
        };
        parse().ok_or_else(|| wrong(&list, "it is no list of signed files"))
    }

    /// Checks that the lists with these names have just the `files` of `dir`, as they are.
    fn check(
        &self,
        lists: &Path,
        names: &[&str],
        dir: &Path,
        files: &BTreeSet<String>,
    ) -> Result<Signed, SigningError> {
        let (mut unsigned, mut subjects) = (files.clone(), Vec::new());
        for name in names {
            let (subject, hashes) = self.list(lists, name)?;
            subjects.push(subject);
            for (file, hash) in hashes {
                let path = dir.join(&file);
                if !files.contains(&file) {
                    return Err(wrong(&path, "it is missing"));
                } else if hash_of(&path)? != hash {
                    return Err(wrong(&path, "it is not the file that was signed"));
                }
                unsigned.remove(&file);
            }
        }
        match unsigned.first() {
            Some(file) => Err(wrong(&dir.join(file), "it is not signed")),
            None if files.is_empty() => Err(wrong(dir, "it has no signed file")),
            None => Ok(Signed { files: files.len(), subjects }),
        }
    }

    /// Checks what [`Signer::sign_folder`] has written elsewhere.
    pub(crate) fn check_listed(
        &self,
        lists: &Path,
        dir: &Path,
        files: &BTreeSet<String>,
    ) -> Result<Signed, SigningError> {
        self.check(lists, &[FOLDER], dir, files)
    }

    /// Checks a folder that has its lists in it.
    pub fn check_folder(&self, dir: &Path) -> Result<Signed, SigningError> {
        let mut files = BTreeSet::new();
        for found in fs::read_dir(dir).map_err(|error| unusable(dir, &error))? {
            let found = found.map_err(at(dir))?;
            if !found.file_type().map_err(at(dir))?.is_file() {
                return Err(wrong(
                    &found.path(),
                    "it is no plain file; name a pack, or the signed folder of one bank",
                ));
            }
            files.insert(found.file_name().to_string_lossy().into_owned());
        }
        let names: Vec<String> =
            files.iter().filter_map(|file| file.strip_suffix(LIST).map(str::to_owned)).collect();
        for name in &names {
            [LIST, SIGNATURE, CERTIFICATES]
                .iter()
                .for_each(|ending| _ = files.remove(&format!("{name}{ending}")));
        }
        self.check(dir, &names.iter().map(String::as_str).collect::<Vec<_>>(), dir, &files)
    }
}
