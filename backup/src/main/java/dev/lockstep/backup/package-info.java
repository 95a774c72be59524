/// Backup repositories: chains of qcow2 images and the manifest that lists them.
///
/// A new image counts only once the manifest names it, and the manifest is replaced atomically, so an interruption
/// at any point leaves every listed backup intact. `docs/backup.md` describes the format.
@NullMarked
package dev.lockstep.backup;

import org.jspecify.annotations.NullMarked;
