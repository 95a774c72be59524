package dev.lockstep.control.node;

import dev.lockstep.block.open.Options;
import java.nio.charset.StandardCharsets;
import java.util.Comparator;
import java.util.stream.Stream;

/// Reproduces the order of QEMU's option hash table. Of several invalid options, QEMU reports the
/// first in that order, and tests compare the message.
final class HashOrder {
    private static final int BUCKETS = 512;

    private HashOrder() {}

    /// Returns the option that QEMU reports when it rejects a whole node definition.
    ///
    /// @param key the key of the definition
    /// @return a dotted key
    static String first(String key, Options description) {
        return keys(key, description)
                .min(Comparator.comparingInt(HashOrder::bucket))
                .orElse(key + ".driver");
    }

    private static Stream<String> keys(String prefix, Options tree) {
        return tree.values().entrySet().stream().flatMap(each -> {
            String key = prefix + "." + each.getKey();
            return each.getValue() instanceof Options inner ? keys(key, inner) : Stream.of(key);
        });
    }

    /// The hash function is that of Samba's trivial database.
    private static int bucket(String key) {
        byte[] bytes = key.getBytes(StandardCharsets.UTF_8);
        int hash = 0x238F13AF * bytes.length;
        for (int index = 0; index < bytes.length; index++) {
            hash += Byte.toUnsignedInt(bytes[index]) << (index * 5 % 24);
        }
        return (1103515243 * hash + 12345) & (BUCKETS - 1);
    }
}
