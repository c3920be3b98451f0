//! No command that has the id of a named partition passes below its feature level, where older members could not decode it.
//!
//! The commands are invented from their own `Deserialize`, so that a new variant or field is covered without an edit here.

use std::collections::BTreeSet;

use proptest::{
    prelude::Rng as _,
    test_runner::{RngAlgorithm, TestRng},
};
use quorate_core::{
    Command, Level, Reason,
    fixtures::{accept, empty_state},
};
use serde::{
    Deserialize, Deserializer,
    de::{
        self, DeserializeSeed, Expected, IntoDeserializer as _, Visitor,
        value::{Error, MapDeserializer, SeqDeserializer},
    },
    forward_to_deserialize_any,
};

#[test]
fn a_command_with_a_named_partition_is_refused_below_level_13() {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::new(12) });
    let mut random = TestRng::deterministic_rng(RngAlgorithm::XorShift);

    let mut seen = BTreeSet::new();
    for _ in 0..100_000 {
        let mut inventor = Inventor { random: &mut random, variants: Vec::new(), has_name: false };
        let Ok(command) = Command::deserialize(&mut inventor) else { continue };
        if inventor.has_name {
            let refusal = state.admits(&command).err().map(|rejection| rejection.reason);
            assert_eq!(refusal, Some(Reason::LevelTooLow), "{command:?}");
            seen.extend(inventor.variants);
        }
    }
    for variant in ["Token", "Expiry", "ReportLoads", "RequestAllocation", "Pin", "Replicate"] {
        assert!(seen.contains(variant), "no {variant} was invented: {seen:?}");
    }
}

/// Makes a random value of any type.
struct Inventor<'a> {
    random: &'a mut TestRng,
    /// The variants that it has chosen.
    variants: Vec<&'static str>,
    /// Whether it has made the id of a named partition.
    has_name: bool,
}

/// The remaining fields or elements of a value.
struct Parts<'a, 'b>(&'a mut Inventor<'b>, usize);

/// The index of a variant.
struct Variant<'a, 'b>(&'a mut Inventor<'b>, usize);

impl Inventor<'_> {
    fn below(&mut self, end: usize) -> usize {
        self.random.next_u32() as usize % end
    }
}

impl<'de> Deserializer<'de> for &mut Inventor<'_> {
    type Error = Error;

    forward_to_deserialize_any! {
        i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char unit unit_struct identifier ignored_any
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(1)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.below(2) == 0)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str("n")
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str("n")
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bytes(b"n")
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bytes(b"n")
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.below(2) == 0 { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let length = self.below(3);
        visitor.visit_seq(Parts(self, length))
    }

    /// An extensible struct is a map, whose fields declare their levels through a trait.
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(MapDeserializer::new(std::iter::empty::<(u16, u16)>()))
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let is_id = (&visitor as &dyn Expected).to_string() == "the id of a partition";
        if is_id && self.below(2) == 0 {
            self.has_name = true;
            return visitor.visit_seq(SeqDeserializer::new(["", "n/acme"].into_iter()));
        }
        visitor.visit_seq(Parts(self, length))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Parts(self, length))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Parts(self, fields.len()))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // No interface puts other records than entries and settings.
        let index = if name == "Record" { 0 } else { self.below(variants.len()) };
        self.variants.push(variants[index]);
        visitor.visit_enum(Variant(self, index))
    }
}

impl<'de> de::SeqAccess<'de> for Parts<'_, '_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(left) = self.1.checked_sub(1) else { return Ok(None) };
        self.1 = left;
        seed.deserialize(&mut *self.0).map(Some)
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, '_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let index: de::value::UsizeDeserializer<Error> = self.1.into_deserializer();
        Ok((seed.deserialize(index)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, '_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.0)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Parts(self.0, length))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Parts(self.0, fields.len()))
    }
}
