package dev.lockstep.colo;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.server.MutualTls;
import java.time.Duration;
import java.util.regex.Pattern;

/// Validates the options of a node. Each error message names the option.
public final class OptionRules {
    /// The default I/O time-out, which is shorter than the 30 s disk time-out of a Linux guest.
    public static final Duration IO_TIMEOUT_DEFAULT = Duration.ofSeconds(10);

    /// 1 to 31 characters, as QEMU's node names: `NAME/SESSION` must fit an export's name too.
    private static final Pattern NAME = Pattern.compile("[A-Za-z][A-Za-z0-9._-]{0,30}");

    private static final Pattern VOLUME_NAME = Pattern.compile("[A-Za-z0-9][A-Za-z0-9._-]{0,62}");

    /// One cluster each for the active and the hidden disk.
    private static final long BUFFER_BYTES_MIN = 128L << 10;

    private OptionRules() {}

    /// Checks the name of a pair.
    public static void checkName(String name) {
        if (!NAME.matcher(name).matches()) {
            throw new IllegalArgumentException(
                    "--name '%s' must be 1 to 31 letters, digits, '.', '_' and '-', starting with a letter"
                            .formatted(name));
        }
    }

    /// Checks the name of a volume on a host that serves many.
    public static void checkVolumeName(String name) {
        if (!VOLUME_NAME.matcher(name).matches()) {
            throw new IllegalArgumentException(
                    "the volume name '%s' must be 1 to 63 letters, digits, '.', '_' and '-', starting with a letter or a digit"
                            .formatted(name));
        }
    }

    /// Rejects an unprotected address that other hosts can reach.
    public static void checkPrivate(String option, Address address, boolean insecure) {
        MutualTls.checkPrivate(option, address, insecure);
    }

    /// Rejects a peer address that is the node's own.
    public static void checkNotOwn(String option, Address peer, String ownOption, Address own) {
        if (peer.absolute().equals(own.absolute()) && !own.takesFreePort()) {
            throw new IllegalArgumentException("%s is %s, which is this node's own %s; give the other node's address"
                    .formatted(option, peer, ownOption));
        }
    }

    /// Rejects a buffer limit that could not hold one write.
    public static void checkBufferLimit(long bytes) {
        if (bytes < BUFFER_BYTES_MIN) {
            throw new IllegalArgumentException(
                    "--buffer-limit %d is less than the minimum of %d bytes".formatted(bytes, BUFFER_BYTES_MIN));
        }
    }

    /// Checks the I/O time-out.
    public static void checkTimeout(Duration timeout) {
        if (!timeout.isPositive()) {
            throw new IllegalArgumentException("--io-timeout must be greater than zero");
        }
    }

    /// Rejects two listeners on one address.
    public static void checkDistinct(String option, Address one, String other, Address two) {
        if (one.equals(two) && !one.takesFreePort()) {
            throw new IllegalArgumentException(
                    "%s and %s are both %s; two listeners need different addresses".formatted(option, other, one));
        }
    }
}
