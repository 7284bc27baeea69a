//! Every transaction ends, also at the limits of epochs and sequences.
