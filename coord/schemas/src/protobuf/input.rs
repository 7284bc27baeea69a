//! Passes parsed JSON to the library's JSON mapping. serde_json would round some doubles incorrectly.

use std::any::type_name;

use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{Deserializer, Error as _, IntoDeserializer, Visitor};

use crate::json::Json;

pub(crate) struct Input<'a>(pub &'a Json);

impl<'de> Deserializer<'de> for Input<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Json::Null => visitor.visit_unit(),
            Json::Bool(value) => visitor.visit_bool(*value),
            // The library does not request an `f32`, and rejects the digits of the largest float when they
            // are parsed as a double.
            Json::Number(digits) if type_name::<V::Value>() == type_name::<f32>() => {
                let number = digits.parse::<f32>().ok().filter(|number| number.is_finite());
                visitor.visit_f32(number.ok_or_else(|| Error::custom("float value out of range"))?)
            }
            Json::Number(digits) => match (digits.parse::<u64>(), digits.parse::<i64>()) {
                (Ok(number), _) => visitor.visit_u64(number),
                (_, Ok(number @ ..0)) => visitor.visit_i64(number),
                _ => visitor.visit_f64(digits.parse().map_err(Error::custom)?),
            },
            Json::String(text) => visitor.visit_borrowed_str(text),
            Json::Array(elements) => {
                SeqDeserializer::new(elements.iter().map(Input)).deserialize_any(visitor)
            }
            Json::Object(members) => {
                let members = members.iter().map(|(key, value)| (key.as_str(), Input(value)));
                MapDeserializer::new(members).deserialize_any(visitor)
            }
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if *self.0 == Json::Null { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct newtype_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de> for Input<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
