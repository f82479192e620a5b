//! One reader and one writer for each stored format of a batch, without I/O.
