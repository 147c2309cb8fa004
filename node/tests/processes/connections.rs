//! A gateway at its limits of connections and open files.
