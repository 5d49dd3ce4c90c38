//! Encryption at rest: keys, and the format of encrypted files and backup objects. `storage/FORMAT.md` describes the bytes.
//!
//! Data is encrypted with a random [`Key`], which is stored only wrapped under the operator's [`WrappingKeys`]. [`Encryptor`] writes
//! a file and [`Decrypted`] reads any range of it. [`EncryptedFolder`] does both below a [`Folder`](crate::folder::Folder).
//!
//! Invariants: no secret appears in `Debug` or in an error; no nonce is derived from anything that a crash could repeat; bytes with a
//! wrong tag are never returned; rot, tampering and another key are three different errors.

mod block;
mod error;
mod file;
mod folder;
mod key;
mod source;
#[cfg(test)]
mod tests;
mod wrapping;

pub use block::{PLAIN_BLOCK_BYTES, key_of, plain_len, stored_len, stored_range};
pub use error::{CipherError, KeyError};
pub use file::{Decrypted, Encryptor, decrypt, decrypt_range, encrypt};
pub use folder::{EncryptedFolder, folder};
pub use key::{Key, KeyId};
pub use source::{KeySource, new_key_text};
pub use wrapping::{WrappingKeys, unwrap_key, wrap_key};
