/// The remedies that the status advises, as values that a program can follow.
///
/// A [Note] is a message with its [Advice]. This package depends on no other of the cluster.
@NullMarked
package dev.lockstep.cluster.advice;

import org.jspecify.annotations.NullMarked;
