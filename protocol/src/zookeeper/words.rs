//! The four-letter words that operators and health checks send to the same port, without a length in front.

macro_rules! words {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal,)*) => {
        /// A four-letter word.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Word {
            $($(#[doc = $doc])+ $name,)*
        }

        impl Word {
            /// All of them, by their text.
            pub const ALL: &[Word] = &[$(Word::$name),*];

            /// The word as it is sent.
            pub fn text(self) -> &'static str {
                match self {
                    $(Word::$name => $text,)*
                }
            }
        }
    };
}

words! {
    /// The settings.
    Conf = "conf",
    /// The connections, one a line.
    Cons = "cons",
    /// Forgets what was counted of the connections.
    Crst = "crst",
    /// Bytes on disk.
    Dirs = "dirs",
    /// Sessions and their ephemeral nodes.
    Dump = "dump",
    /// The process's surroundings.
    Envi = "envi",
    /// The trace mask.
    Gtmk = "gtmk",
    /// Recent digests of the tree.
    Hash = "hash",
    /// Whether the server takes writes.
    Isro = "isro",
    /// Figures, one a line, for monitoring.
    Mntr = "mntr",
    /// Whether it is there.
    Ruok = "ruok",
    /// Forgets what was counted of the server.
    Srst = "srst",
    /// The server, without its connections.
    Srvr = "srvr",
    /// The server and its connections.
    Stat = "stat",
    /// Sets the trace mask.
    Stmk = "stmk",
    /// Watches by session.
    Wchc = "wchc",
    /// Watches by path.
    Wchp = "wchp",
    /// How many watches there are.
    Wchs = "wchs",
}

impl Word {
    /// The word that a connection begins with. Read as a length, each of them is above a billion, so no frame begins like this.
    pub fn parse(bytes: [u8; 4]) -> Option<Word> {
        Self::ALL.iter().copied().find(|word| word.text().as_bytes() == bytes)
    }
}
