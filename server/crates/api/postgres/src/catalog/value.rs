//! Values and rows. A value does not know its type, which `compile` determines.

use std::rc::Rc;

pub(crate) type Row = Rc<[Value]>;
pub(crate) type Rows = Rc<Vec<Row>>;

/// A SQL value. The derived order is that of the C collation, with NULL last.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Value {
    Bool(bool),
    /// Any number or oid. The catalog contains no fractions.
    Int(i64),
    Text(Rc<str>),
    /// An array or a record.
    Array(Rc<Array>),
    Null,
}

/// A one-dimensional array.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Array {
    items: Vec<Value>,
    lower_bound: i64,
    /// The sum of the items' sizes.
    bytes: usize,
}

impl Value {
    pub(crate) fn array(items: impl IntoIterator<Item = impl Into<Self>>) -> Self {
        Self::array_from(1, items.into_iter().map(Into::into).collect())
    }

    /// Creates an `int2vector` or `oidvector`, whose subscripts start at 0.
    pub(crate) fn vector(items: impl IntoIterator<Item = i64>) -> Self {
        Self::array_from(0, items.into_iter().map(Self::Int).collect())
    }

    pub(crate) fn array_from(lower_bound: i64, items: Vec<Self>) -> Self {
        let bytes = items.iter().map(Self::bytes).sum();
        Self::Array(Rc::new(Array {
            items,
            lower_bound,
            bytes,
        }))
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub(crate) fn is_true(&self) -> bool {
        matches!(self, Self::Bool(true))
    }

    /// Returns the number, or 0 for NULL.
    pub(crate) fn int(&self) -> i64 {
        if let Self::Int(number) = self {
            *number
        } else {
            0
        }
    }

    /// Returns the string, which is empty for NULL.
    pub(crate) fn text(&self) -> &str {
        if let Self::Text(text) = self {
            text
        } else {
            ""
        }
    }

    /// Returns the items of an array, or none for NULL.
    pub(crate) fn items(&self) -> &[Self] {
        if let Self::Array(array) = self {
            &array.items
        } else {
            &[]
        }
    }

    pub(crate) fn subscripts(&self) -> std::ops::Range<i64> {
        match self {
            Self::Array(array) => array.lower_bound..array.lower_bound + array.items.len() as i64,
            _ => 1..1,
        }
    }

    pub(crate) fn item(&self, subscript: i64) -> Self {
        let index = usize::try_from(subscript.saturating_sub(self.subscripts().start));
        index
            .ok()
            .and_then(|index| self.items().get(index).cloned())
            .into()
    }

    /// Returns the size in memory, as if nothing were shared.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Text(text) => text.len(),
                Self::Array(array) => array.bytes,
                _ => 0,
            }
    }
}

macro_rules! convert {
    ($($type:ty => $variant:ident),+) => {
        $(impl From<$type> for Value {
            fn from(value: $type) -> Self {
                Self::$variant(value.into())
            }
        })+
    };
}

convert!(bool => Bool, i16 => Int, i32 => Int, u32 => Int, i64 => Int, &str => Text, String => Text);

impl From<usize> for Value {
    fn from(count: usize) -> Self {
        Self::Int(count as i64)
    }
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}
