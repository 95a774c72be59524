/// Maps NBD protocol requirements to the tests that verify them.
///
/// The resource `requirements.txt` in this package lists the specification's requirements for servers and clients.
/// A test names the keys that it verifies with [dev.lockstep.nbd.conformance.Covers]. `docs/nbd-conformance.md`
/// summarises the result for users.
@NullMarked
package dev.lockstep.nbd.conformance;

import org.jspecify.annotations.NullMarked;
