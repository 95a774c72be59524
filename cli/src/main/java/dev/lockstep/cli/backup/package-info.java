/// `lockstep backup`: full and incremental backups of running disks, kept as qcow2 chains.
///
/// `BackupRun` has the server's backup job write over NBD to images that this process opens, so the
/// server needs no access to the repository. `Repository` owns the files. A new file counts only
/// once the manifest names it, and the manifest is replaced atomically, so an interruption at any
/// point leaves every listed backup intact. `docs/backup.md` describes the format.
@NullMarked
package dev.lockstep.cli.backup;

import org.jspecify.annotations.NullMarked;
