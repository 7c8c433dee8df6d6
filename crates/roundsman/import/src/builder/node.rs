//! The values of a generated config.

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Node {
    /// A string, quoted if necessary.
    Text(String),
    /// A number, a duration or a boolean.
    Plain(String),
    List(Vec<Self>),
    Map(Vec<(String, Self)>),
}

impl Node {
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }

    pub(crate) fn plain(value: impl ToString) -> Self {
        Self::Plain(value.to_string())
    }

    /// A single string as a scalar, and any other number of them as a list.
    pub(crate) fn texts(mut texts: Vec<String>) -> Self {
        if texts.len() == 1 {
            return Self::Text(texts.remove(0));
        }
        Self::List(texts.into_iter().map(Self::Text).collect())
    }

    pub(crate) fn single(key: &str, value: Self) -> Self {
        Self::Map(vec![(key.to_owned(), value)])
    }

    pub(crate) fn step(key: &str, text: impl Into<String>) -> Self {
        Self::single(key, Self::text(text))
    }

    pub(crate) fn pairs(pairs: Vec<(String, String)>) -> Self {
        let pairs = pairs.into_iter();
        Self::Map(pairs.map(|(k, v)| (k, Self::Text(v))).collect())
    }

    pub(super) fn map_text(&self, convert: &dyn Fn(&str) -> String) -> Self {
        let entry = |(key, value): &(String, Self)| (key.clone(), value.map_text(convert));
        match self {
            Self::Text(text) => Self::Text(convert(text)),
            Self::Plain(_) => self.clone(),
            Self::List(all) => Self::List(all.iter().map(|it| it.map_text(convert)).collect()),
            Self::Map(pairs) => Self::Map(pairs.iter().map(entry).collect()),
        }
    }

    /// The strings at any depth.
    pub(super) fn strings(&self) -> Vec<&str> {
        match self {
            Self::Text(text) | Self::Plain(text) => vec![text],
            Self::List(all) => all.iter().flat_map(Self::strings).collect(),
            Self::Map(pairs) => pairs.iter().flat_map(|(_, it)| it.strings()).collect(),
        }
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        match self {
            Self::Text(_) | Self::Plain(_) => false,
            Self::List(all) => all.iter().any(|item| item.contains(key)),
            Self::Map(pairs) => pairs.iter().any(|(k, v)| k == key || v.contains(key)),
        }
    }
}

/// An ordered mapping that omits empty lists and mappings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Keys(pub(super) Vec<(String, Node)>);

impl Keys {
    pub(crate) fn put(&mut self, key: &str, value: Node) {
        let is_empty = match &value {
            Node::List(items) => items.is_empty(),
            Node::Map(pairs) => pairs.is_empty(),
            Node::Text(_) | Node::Plain(_) => false,
        };
        if !is_empty {
            self.0.push((key.to_owned(), value));
        }
    }

    pub(crate) fn put_text(&mut self, key: &str, text: Option<String>) {
        if let Some(text) = text {
            self.put(key, Node::Text(text));
        }
    }

    pub(crate) fn put_plain(&mut self, key: &str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.put(key, Node::plain(value));
        }
    }

    /// Adds `tls` with these options, or as `true` if there are none.
    pub(crate) fn put_tls(&mut self, options: Self) {
        if options.is_empty() {
            self.put("tls", Node::plain(true));
        } else {
            self.put("tls", options.map());
        }
    }

    /// Adds `tls` options that accept any certificate.
    pub(crate) fn put_unverified_tls(&mut self) {
        self.put("tls", Node::single("verify", Node::plain(false)));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.0.iter().any(|(name, _)| name == key)
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Node> {
        let found = self.0.iter().find(|(name, _)| name == key);
        found.map(|(_, value)| value)
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.0.retain(|(name, _)| name != key);
    }

    /// Whether `key` occurs at any depth.
    pub(super) fn contains(&self, key: &str) -> bool {
        self.has(key) || self.0.iter().any(|(_, value)| value.contains(key))
    }

    /// Applies `convert` to each string in the value of `key`.
    pub(crate) fn rewrite(&mut self, key: &str, convert: &dyn Fn(&str) -> String) {
        for (_, value) in self.0.iter_mut().filter(|(name, _)| name == key) {
            *value = value.map_text(convert);
        }
    }

    pub(crate) fn put_first(&mut self, key: &str, value: Node) {
        self.0.insert(0, (key.to_owned(), value));
    }

    pub(crate) fn map(self) -> Node {
        Node::Map(self.0)
    }

    /// The short form: the value of `main` if that is the only key, otherwise the mapping.
    pub(crate) fn short(mut self, main: &str) -> Node {
        match &self.0[..] {
            [(key, _)] if key == main => self.0.remove(0).1,
            _ => self.map(),
        }
    }
}
