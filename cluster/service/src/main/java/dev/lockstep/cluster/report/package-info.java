/// The values in which hosts report on volumes, I/O rates and problems. Their JSON is released.
///
/// Every layer creates them, and `cluster.status` combines them.
@NullMarked
package dev.lockstep.cluster.report;

import org.jspecify.annotations.NullMarked;
