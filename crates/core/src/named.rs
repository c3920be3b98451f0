//! Enums without data that callers read: states, outcomes, reasons. One definition gives the names in
//! text and JSON and the numbers on the wire, so that nobody else lists them.
//!
//! Invariant: on disk and on the wire they are known by their place in the list. New ones go to the end.

macro_rules! named_enums {
    ($(
        $(#[$doc:meta])+
        $name:ident {
            $($(#[$variant_doc:meta])+ $variant:ident = $text:literal,)+
        }
        // Variants that are not in `ALL`, whose length was released.
        $(added { $($(#[$added_doc:meta])+ $added:ident = $added_text:literal,)+ })?
    )+) => {$(
        $(#[$doc])+
        #[derive(
            Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
        )]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$variant_doc])+ $variant,)+
            $($($(#[$added_doc])+ $added,)+)?
        }

        impl $name {
            /// All of them as of release 0.1, in this order.
            pub const ALL: [Self; [$($text),+].len()] = [$(Self::$variant),+];

            /// Its name in text and JSON.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                    $($(Self::$added => $added_text,)+)?
                }
            }

            /// Its number on the wire: its place in the list, from 1.
            #[must_use]
            pub const fn number(self) -> i32 {
                self as i32 + 1
            }

            /// The one with this number on the wire. None: there is none.
            #[must_use]
            pub fn from_number(number: i32) -> Option<Self> {
                let mut all = Self::ALL.into_iter()$(.chain([$(Self::$added),+]))?;
                all.find(|one| one.number() == number)
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    )+};
}
