/// NBD exports that are opened for their first client and closed after their last: the images in a directory, and
/// the clients' private overlays on a template.
@NullMarked
package dev.lockstep.control.ondemand;

import org.jspecify.annotations.NullMarked;
