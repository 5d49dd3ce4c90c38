//! The read-only web console of a Tercet cluster.
