/// Backup repositories: chains of qcow2 images and the manifest that lists them.
///
/// A new image counts only once the manifest names it, and the manifest is replaced atomically, so an interruption
/// at any point leaves every listed backup intact. `BackupWriter` adds a backup, which either a server's backup
/// job or `SnapshotBackup` fills. `Storage` has the rules for concurrent writers. `docs/backup.md` describes the
/// format.
@NullMarked
package dev.lockstep.backup;

import org.jspecify.annotations.NullMarked;
