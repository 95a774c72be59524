/// A JUnit extension for testing NBD clients.
///
/// [dev.lockstep.nbd.junit.NbdServerExtension] starts a server with new disks on a free port before each test, and
/// passes it as a [dev.lockstep.nbd.junit.TestServer]. The test can read the disks directly, list the requests and
/// inject faults. It fails if a client violated the protocol, for example with an oversized payload.
@NullMarked
package dev.lockstep.nbd.junit;

import org.jspecify.annotations.NullMarked;
