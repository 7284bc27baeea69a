//! The four-letter words that operators and health checks send to the client port, without a length prefix.

macro_rules! words {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal,)*) => {
        /// A four-letter word.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Word {
            $($(#[doc = $doc])+ $name,)*
        }

        impl Word {
            /// All words, in alphabetical order.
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
    /// Prints the configuration.
    Conf = "conf",
    /// Lists the connections, one per line.
    Cons = "cons",
    /// Resets the connection statistics.
    Crst = "crst",
    /// Prints the size on disk.
    Dirs = "dirs",
    /// Lists sessions and their ephemeral nodes.
    Dump = "dump",
    /// Prints the server's environment.
    Envi = "envi",
    /// Prints the trace mask, which is always 0 in this server.
    Gtmk = "gtmk",
    /// In ZooKeeper, lists recent digests of the tree. This server computes none.
    Hash = "hash",
    /// Reports whether the server is read-only.
    Isro = "isro",
    /// Lists metrics for monitoring, one per line.
    Mntr = "mntr",
    /// A liveness check.
    Ruok = "ruok",
    /// Resets the server statistics.
    Srst = "srst",
    /// Prints the server statistics.
    Srvr = "srvr",
    /// Prints the server statistics and the connections.
    Stat = "stat",
    /// In ZooKeeper, sets the trace mask. It has no effect in this server.
    Stmk = "stmk",
    /// Lists watches by session.
    Wchc = "wchc",
    /// Lists watches by path.
    Wchp = "wchp",
    /// Prints the number of watches.
    Wchs = "wchs",
}

impl Word {
    /// Parses the first four bytes of a connection. As a length prefix, every word would exceed a billion, so
    /// none is confused with a frame.
    pub fn parse(bytes: [u8; 4]) -> Option<Word> {
        Self::ALL.iter().copied().find(|word| word.text().as_bytes() == bytes)
    }
}
