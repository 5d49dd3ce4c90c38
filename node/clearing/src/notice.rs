//! The table of notices: everything that a command says as a warning while it goes on, each with the reason why it is harmless.
//!
//! Invariant: no notice is about money, an instruction, a delivery or a verdict that may be wrong. That is a
//! [`Doubt`](crate::overrides::Doubt), which stops the step.

macro_rules! notices {
    ($($variant:ident $name:literal $why:literal,)*) => {
        /// A kind of harmless warning.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Notice {
            $(#[doc = $why] $variant,)*
        }

        impl Notice {
            /// Every notice.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Its name in JSON and in the manual.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// Why a command may go on.
            #[must_use]
            pub const fn why_harmless(self) -> &'static str {
                match self {
                    $(Self::$variant => $why,)*
                }
            }
        }
    };
}

notices! {
    // Any command.
    OddName "odd-name" "The node refuses a new name that is not plain, so the name is either known or leads to a refusal.",

    // Journals, accounts and payments.

    // Import and delivery.

    // Settlement, sessions and days.

    // Statements, packs and reconciliation.

    // The cluster, security, storage and recovery.
}
