//! Tests of watches of keys.
