//! Fieldless enums that clients read: states, outcomes, reasons. One definition provides the names
//! in text and JSON and the numbers on the wire, so no other code lists them.
//!
//! Invariant: on disk and on the wire, variants are identified by position. New ones go at the end.

macro_rules! named_enums {
    ($(
        $(#[$doc:meta])+
        $name:ident {
            $($(#[$variant_doc:meta])+ $variant:ident = $text:literal,)+
        }
    )+) => {$(
        $(#[$doc])+
        #[derive(
            Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
        )]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$variant_doc])+ $variant,)+
        }

        impl $name {
            /// All variants, in declaration order.
            pub const ALL: [Self; [$($text),+].len()] = [$(Self::$variant),+];

            /// Returns the name used in text and JSON.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                }
            }

            /// Returns the number used on the wire: the variant's position, starting at 1.
            #[must_use]
            pub const fn number(self) -> i32 {
                self as i32 + 1
            }

            /// Returns the variant with this wire number, if any.
            #[must_use]
            pub fn from_number(number: i32) -> Option<Self> {
                Self::ALL.into_iter().find(|one| one.number() == number)
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    )+};
}
