/// A client for one bucket of an S3 server: its settings, signed and retried requests, and ranged reads.
@NullMarked
package dev.lockstep.backup.s3;

import org.jspecify.annotations.NullMarked;
