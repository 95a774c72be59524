/// The commands that start jobs: mirror, backup, commit, stream, create and amend.
@NullMarked
package dev.lockstep.control.blockjob;

import org.jspecify.annotations.NullMarked;
