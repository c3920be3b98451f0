//! The macro that generates types and methods from the definitions of record kinds.

macro_rules! define_kinds {
    ($(
        $(#[doc = $doc:literal])+
        $kind:ident($held:ty) = $number:literal {
            name: $name:literal,
            since: $since:expr,
            area: $area:expr,
            id: $id:ty,
            value: $value:ty,
            network: $network:expr,
            worker: $worker:expr,
            session: $session:expr,
            size: $size:expr,
            notice: $notice:expr,
        }
    )+) => {
        /// The kinds of records. Their numbers are used on disk and on the wire, and determine key
        /// order.
        #[derive(
            Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[serde(into = "u8", try_from = "u8")]
        #[repr(u8)]
        #[non_exhaustive]
        pub enum Kind {
            $($(#[doc = $doc])+ $kind = $number,)+
        }

        /// The value stored under one key. Large values are shared, so cloning is cheap.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum Record {
            $($(#[doc = $doc])+ $kind($held),)+
        }

        /// A record with its parsed id, for code that must handle every kind. The enum is
        /// exhaustive, so a match that omits a new kind does not compile. The id is `None` if this
        /// build cannot parse the key.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum TypedRecord<'a> {
            $($(#[doc = $doc])+ $kind(Option<$id>, &'a $value),)+
        }

        impl<'a> TypedRecord<'a> {
            /// Pairs a record with the id parsed from its key.
            #[must_use]
            pub fn new(key: &Key, record: &'a Record) -> Self {
                match record {
                    $(Record::$kind(value) => Self::$kind(key.id::<$value>(), value),)+
                }
            }
        }

        impl Kind {
            /// The kind's name in text and JSON.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)+
                }
            }

            /// Returns the feature level that introduced this kind.
            #[must_use]
            pub const fn since(self) -> Level {
                match self {
                    $(Self::$kind => $since,)+
                }
            }

            /// Returns the permission area that covers records of this kind.
            pub(crate) const fn area(self) -> Area {
                match self {
                    $(Self::$kind => $area,)+
                }
            }

            /// Returns how this kind's keys refer to a network, or `None` if they do not.
            pub(crate) const fn place(self) -> Option<Place> {
                match self {
                    $(Self::$kind => $network,)+
                }
            }

            /// Returns whether `bytes` are a canonical id of this kind.
            pub(crate) fn has_id(self, bytes: &Bytes) -> bool {
                match self {
                    $(Self::$kind => <$id>::from_key(bytes).is_some(),)+
                }
            }

            /// Returns the function that builds notices for this kind, or `None` if it has no
            /// notices.
            pub(crate) fn notice(self) -> Option<MakeNotice> {
                match self {
                    $(Self::$kind => $notice,)+
                }
            }

            const fn of_number(number: u8) -> Option<Self> {
                match number {
                    $($number => Some(Self::$kind),)+
                    _ => None,
                }
            }
        }

        impl Record {
            /// The kind of record.
            #[must_use]
            pub const fn kind(&self) -> Kind {
                match self {
                    $(Self::$kind(_) => Kind::$kind,)+
                }
            }

            /// Returns the session that the record, or its ownership, is bound to.
            #[must_use]
            pub fn session(&self) -> Option<SessionId> {
                match self {
                    $(Self::$kind(value) => {
                        let session: Option<fn(&$value) -> Option<SessionId>> = $session;
                        session.and_then(|session| session(value))
                    })+
                }
            }

            /// Returns the value's approximate size in bytes, as limits count it. Identical on
            /// every replica.
            #[must_use]
            pub fn size(&self) -> u64 {
                match self {
                    $(Self::$kind(value) => {
                        let size: fn(&$value) -> u64 = $size;
                        size(value)
                    })+
                }
            }

            /// Returns whether this is the worker's own record, or a partition that it owns or warms up for.
            pub(crate) fn is_of_worker(&self, key: &Key, name: &Name) -> bool {
                match self {
                    $(Self::$kind(value) => {
                        let of: Option<fn(&Key, &$value, &Name) -> bool> = $worker;
                        of.is_some_and(|of| of(key, value, name))
                    })+
                }
            }
        }

        $(impl RecordValue for $value {
            type Id = $id;
            const KIND: Kind = Kind::$kind;

            fn of(record: &Record) -> Option<&Self> {
                match record {
                    Record::$kind(value) => Some(value),
                    _ => None,
                }
            }
        })+
    };
}
