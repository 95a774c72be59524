package dev.lockstep.colo.junit;

import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.OnPeerLoss;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/// Starts a replicated pair for each test, which takes it as a parameter of type [TestPair].
///
/// When the test starts, the raw disks are empty and in sync, and [TestPair#a] is the primary. Two nodes have
/// no arbiter, so failover is up to the test. An annotation on a method overrides that on its class.
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.TYPE, ElementType.METHOD})
@Inherited
@ExtendWith(PairExtension.class)
public @interface WithPair {
    /// The number of nodes, from 2 to 5. More than two need [Mode#SYNC] and the program `etcd` on the `PATH`, which is
    /// started for each test. They fail over automatically.
    int members() default 2;

    /// The size of the disk in bytes.
    long size() default 16 << 20;

    /// The replication mode. The modes with checkpoints use durable buffers.
    Mode mode() default Mode.SYNC;

    /// What the primary does with writes when it loses the secondary. The default lets a test write during a partition,
    /// unlike that of a node, which is [OnPeerLoss#WAIT].
    OnPeerLoss onPeerLoss() default OnPeerLoss.CONTINUE;

    /// After how many milliseconds without a heartbeat a node counts its peer as lost; at least 500.
    long heartbeatTimeoutMillis() default 2000;
}
