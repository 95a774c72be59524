/// Crash-consistency testing: checks a format against every disk state that a power failure could leave.
///
/// A [dev.lockstep.block.crash.RecordingDevice] below the format records each change and sync.
/// [dev.lockstep.block.crash.CrashStates] derives the possible states from that recording: any subset of the
/// sectors written between two syncs may survive, in any order. Several devices may share a clock and lose
/// power together; a sync covers only its own device. A [dev.lockstep.block.crash.GuestHistory] determines
/// which contents are valid for the guest at each crash time.
@NullMarked
package dev.lockstep.block.crash;

import org.jspecify.annotations.NullMarked;
