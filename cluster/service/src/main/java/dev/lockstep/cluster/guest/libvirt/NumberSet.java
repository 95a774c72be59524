package dev.lockstep.cluster.guest.libvirt;

import java.util.BitSet;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// Reads the lists of CPUs and NUMA nodes of libvirt and the kernel, such as `0-3,^2,8`.
final class NumberSet {
    private static final Pattern RANGE = Pattern.compile("(\\^?)([0-9]{1,5})(?:-([0-9]{1,5}))?");

    private NumberSet() {}

    static BitSet parse(String list) {
        BitSet numbers = new BitSet();
        for (Matcher range = RANGE.matcher(list); range.find(); ) {
            int first = Integer.parseInt(range.group(2));
            int last = range.group(3) == null ? first : Integer.parseInt(range.group(3));
            numbers.set(first, Math.max(first, last) + 1, range.group(1).isEmpty());
        }
        return numbers;
    }
}
