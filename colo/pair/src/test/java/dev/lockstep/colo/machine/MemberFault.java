package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.SimulatedDrive.Condition;

/// The faults of one host that a volume of three members survives without an operator.
enum MemberFault {
    /// The process is killed, and its connections are reset.
    KILL,
    /// The process is stopped cleanly.
    STOP,
    /// The host loses its power, and nothing answers in its place.
    POWER_CUT,
    /// The host loses its power, and starts again at once.
    REBOOT,
    /// The host reaches neither another member nor the arbiter.
    ISOLATION,
    /// The host reaches the arbiter, but no other member.
    PARTITION,
    PAUSE,
    FULL_DISK,
    FAILED_WRITE_BACK,
    HUNG_DISK,
    FAILED_STATE_FILE,
    REPLACED_DISK,
    REPLACED_HOST;

    /// The time after which the volume serves again.
    private static final long FAILOVER_MILLIS = 2_500;

    void inject(MemberWorld world, MemberHost host) {
        FaultInjector faults = new FaultInjector(world);
        host.keptDown = this == KILL || this == STOP || this == POWER_CUT;
        if (this == POWER_CUT || this == ISOLATION || this == PARTITION) {
            faults.isolate(host);
        }
        switch (this) {
            case KILL -> world.crash(host, /* power= */ false);
            case STOP -> world.command(host, new Order.Quit(world.nanos()));
            case POWER_CUT, REBOOT -> world.crash(host, /* power= */ true);
            case ISOLATION -> world.arbiter.unreachableFrom.add(host);
            case PARTITION -> {}
            case PAUSE -> host.paused = true;
            case FULL_DISK -> host.drive.become(Condition.FULL);
            case FAILED_WRITE_BACK -> host.drive.become(Condition.FAILING);
            case HUNG_DISK -> host.drive.become(Condition.HUNG);
            case FAILED_STATE_FILE -> host.step(new Event.Failed(0, Event.FailureSource.STATE_FILE, "a fault"));
            case REPLACED_DISK, REPLACED_HOST -> {
                world.crash(host, /* power= */ true);
                host.replaceDisk(this == REPLACED_HOST);
            }
        }
    }

    /// Returns for how long clients may have to wait. A stop waits for no time-out, and a hung disk for a long one.
    long outageMillis() {
        return switch (this) {
            case STOP -> 2 * MemberWorld.TICK_MILLIS;
            case HUNG_DISK -> FAILOVER_MILLIS + TestSettings.IO_TIMEOUT_NANOS / World.MILLI;
            default -> FAILOVER_MILLIS;
        };
    }

    boolean losesBitmap() {
        return this == REPLACED_DISK || this == REPLACED_HOST;
    }
}
