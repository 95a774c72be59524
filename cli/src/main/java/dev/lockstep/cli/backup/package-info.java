/// `lockstep backup`: full and incremental backups of running disks, kept as qcow2 chains.
///
/// `BackupRun` has the server's backup job write over NBD to images that this process opens, so the
/// server needs no access to the repository, which is in `dev.lockstep.backup`.
@NullMarked
package dev.lockstep.cli.backup;

import org.jspecify.annotations.NullMarked;
