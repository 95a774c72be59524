/// The driver for the Container Storage Interface: a translation of its calls into the commands of the host's service
/// and mount server. It has no state, so each call finds out from those what an earlier attempt has done.
@NullMarked
package dev.lockstep.csi;

import org.jspecify.annotations.NullMarked;
