//! Converts Avro's binary encoding to JSON.
//!
//! The result is Avro's JSON encoding, except that optional values are not wrapped in their type's name and
//! decimals are numbers.

use protocol::cursor::SliceCursor;

use super::model::{Avro, Kind, Type, TypeId};
use crate::error::{SchemaError, invalid};
use crate::json::quoted;
use crate::source::{NESTING_MAX, RECORD_BYTES_MAX};

struct Decoder<'a> {
    schema: &'a Avro,
    input: &'a [u8],
    json: String,
}

pub(crate) fn decode(schema: &Avro, payload: &[u8]) -> Result<String, SchemaError> {
    // Confluent's serializers omit the length of top-level bytes.
    if let root @ Type { kind: Kind::Bytes, .. } = &schema.types[schema.root] {
        return Ok(binary(root, payload));
    }
    let mut decoder = Decoder { schema, input: payload, json: String::new() };
    decoder.value(schema.root, 0)?;
    match decoder.input.len() {
        0 => Ok(decoder.json),
        left => Err(invalid!("{left} bytes follow the Avro data")),
    }
}

fn truncated() -> SchemaError {
    invalid!("unexpected end of data")
}

/// Reads a zigzag varint.
pub(crate) fn read_long(input: &mut &[u8]) -> Result<i64, SchemaError> {
    let mut bits = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = *input.split_off_first().ok_or_else(truncated)?;
        bits |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok((bits >> 1) as i64 ^ -((bits & 1) as i64));
        }
    }
    Err(invalid!("invalid varint"))
}

impl<'a> Decoder<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], SchemaError> {
        self.input.try_get_slice(length).map_err(|_| truncated())
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], SchemaError> {
        self.input.try_get_array().map_err(|_| truncated())
    }

    fn bytes(&mut self) -> Result<&'a [u8], SchemaError> {
        let length = read_long(&mut self.input)?;
        self.take(usize::try_from(length).map_err(|_| invalid!("negative length {length}"))?)
    }

    fn string(&mut self) -> Result<String, SchemaError> {
        std::str::from_utf8(self.bytes()?).map(quoted).map_err(SchemaError::new)
    }

    fn choice<T>(&mut self, options: &'a [T]) -> Result<&'a T, SchemaError> {
        let index = read_long(&mut self.input)?;
        usize::try_from(index)
            .ok()
            .and_then(|index| options.get(index))
            .ok_or_else(|| invalid!("index {index} is out of range"))
    }

    fn value(&mut self, id: TypeId, depth: usize) -> Result<(), SchemaError> {
        if depth > NESTING_MAX || self.json.len() > RECORD_BYTES_MAX {
            return Err(invalid!("the record exceeds {NESTING_MAX} levels or {RECORD_BYTES_MAX} bytes"));
        }
        let ty = &self.schema.types[id];
        let scalar = match &ty.kind {
            Kind::Null => "null".to_owned(),
            Kind::Boolean => match self.array()? {
                [byte @ (0 | 1)] => (byte == 1).to_string(),
                [byte] => return Err(invalid!("invalid boolean {byte}")),
            },
            Kind::Int => i32::try_from(read_long(&mut self.input)?)
                .map_err(|_| invalid!("int is out of range"))?
                .to_string(),
            Kind::Long => read_long(&mut self.input)?.to_string(),
            Kind::Float => float(format!("{:?}", f32::from_le_bytes(self.array()?))),
            Kind::Double => float(format!("{:?}", f64::from_le_bytes(self.array()?))),
            Kind::Bytes => binary(ty, self.bytes()?),
            Kind::Fixed(size) => binary(ty, self.take(*size)?),
            Kind::String => self.string()?,
            Kind::Enum { symbols, .. } => quoted(self.choice(symbols)?),
            Kind::Array(items) => return self.blocks(*items, false, depth + 1),
            Kind::Map(values) => return self.blocks(*values, true, depth + 1),
            Kind::Union(branches) => return self.union(branches, depth),
            Kind::Record { fields, .. } => {
                self.json.push('{');
                for field in fields {
                    self.json.extend([&quoted(&field.name), ":"]);
                    self.value(field.type_id, depth + 1).map_err(|error| error.within(&field.name))?;
                    self.json.push(',');
                }
                self.close('}');
                return Ok(());
            }
        };
        self.json.push_str(&scalar);
        Ok(())
    }

    fn close(&mut self, bracket: char) {
        self.json.truncate(self.json.strip_suffix(',').unwrap_or(&self.json).len());
        self.json.push(bracket);
    }

    fn union(&mut self, branches: &'a [TypeId], depth: usize) -> Result<(), SchemaError> {
        let (schema, branch) = (self.schema, *self.choice(branches)?);
        let is_null = |id: TypeId| matches!(schema.types[id].kind, Kind::Null);
        if is_null(branch) || branches.iter().all(|other| *other == branch || is_null(*other)) {
            return self.value(branch, depth);
        }
        self.json.extend(["{", &quoted(schema.type_name(branch)), ":"]);
        self.value(branch, depth + 1).map(|()| self.close('}'))
    }

    fn blocks(&mut self, element: TypeId, has_keys: bool, depth: usize) -> Result<(), SchemaError> {
        self.json.push(if has_keys { '{' } else { '[' });
        while let count @ (..=-1 | 1..) = read_long(&mut self.input)? {
            if count < 0 {
                // The size of the block.
                read_long(&mut self.input)?;
            }
            for _ in 0..count.unsigned_abs() {
                if has_keys {
                    let key = self.string()?;
                    self.json.extend([&key, ":"]);
                }
                self.value(element, depth)?;
                self.json.push(',');
            }
        }
        self.close(if has_keys { '}' } else { ']' });
        Ok(())
    }
}

fn float(text: String) -> String {
    if text.ends_with(|last: char| last.is_ascii_digit()) {
        text
    } else {
        quoted(&text.replace("inf", "Infinity"))
    }
}

fn binary(ty: &Type, bytes: &[u8]) -> String {
    let number = ty.decimal().and_then(|(_, scale)| super::decimal::to_number(scale, bytes));
    number.unwrap_or_else(|| quoted(&bytes.iter().copied().map(char::from).collect::<String>()))
}
