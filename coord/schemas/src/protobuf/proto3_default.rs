//! Default values in proto3, which older releases of Confluent's converter write. The parser accepts them
//! only in proto2.

use std::borrow::Cow;

use prost_reflect::prost_types::FileDescriptorProto;

use crate::error::{SchemaError, invalid};

/// A default that was removed from the text.
pub(crate) struct Proto3Default<'a> {
    /// The enclosing messages, from the outermost.
    messages: Vec<&'a str>,
    field_type: &'a str,
    field: &'a str,
    literal: String,
}

impl<'a> Proto3Default<'a> {
    /// Removes `default = …` from a statement, with a comma next to it, or with the brackets if it is the
    /// only option.
    pub(crate) fn take(
        words: &[&'a str],
        new: &mut [Cow<'_, str>],
        messages: impl Iterator<Item = &'a str>,
    ) -> Option<Self> {
        let before = words.windows(3).position(|it| matches!(it, ["[" | ",", "default", "="]))?;
        let after = (before + 3..words.len()).find(|at| matches!(words[*at], "," | "]"))?;
        let [.., field_type, field] = words[..words.iter().position(|word| *word == "=")?] else {
            return None;
        };
        let dropped = match (words[before], words[after]) {
            ("[", "]") => before..after + 1,
            (_, "]") => before..after,
            _ => before + 1..after + 1,
        };
        new[dropped].fill("".into());
        let field_type = if field_type.contains('.') { "Named" } else { field_type };
        Some(Proto3Default {
            messages: messages.collect(),
            field_type,
            field,
            literal: words[before + 3..after].join(" "),
        })
    }

    /// Gives the default to its field in the parsed file.
    pub(crate) fn apply(self, file: &mut FileDescriptorProto) -> Result<(), SchemaError> {
        let Proto3Default { messages, field_type, field, literal } = self;
        let invalid = || invalid!("field {field} has an invalid default");
        let text = format!("message M {{ optional {field_type} f = 1 [default = {literal}]; }}");
        let parsed = protox_parse::parse("", &text).map_err(|_| invalid())?;
        let parsed =
            parsed.message_type.first().and_then(|message| message.field.first()).ok_or_else(invalid)?;
        // A wrapper message has presence, so its default changes no record. An enum's default is a name.
        let is_name = literal.starts_with(char::is_alphabetic) && !["true", "false"].contains(&&*literal);
        let value = parsed.default_value.clone().filter(|_| parsed.type_name.is_none() || is_name);
        let (mut scope, mut fields) = (&mut file.message_type, None);
        for name in messages {
            let message = scope.iter_mut().find(|message| message.name() == name).ok_or_else(invalid)?;
            (scope, fields) = (&mut message.nested_type, Some(&mut message.field));
        }
        fields.into_iter().flatten().find(|it| it.name() == field).ok_or_else(invalid)?.default_value = value;
        Ok(())
    }
}
