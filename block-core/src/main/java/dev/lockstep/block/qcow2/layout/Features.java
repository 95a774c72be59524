package dev.lockstep.block.qcow2.layout;

import dev.lockstep.block.qcow2.layout.Feature.Group;

/// The three feature bit fields, including unknown bits. All are zero in version 2.
///
/// @param incompatible bits that a program must support to open the image
/// @param compatible bits that a program may ignore
/// @param autoclear bits that a program must support or clear before the first write
public record Features(long incompatible, long compatible, long autoclear) {
    /// No bit is set.
    public static final Features NONE = new Features(0, 0, 0);

    /// The autoclear bit of the extension [UnknownExtension#COLO_STAGE]. It has no entry in the feature name table.
    public static final long COLO_STAGE = 1L << 53;

    /// Autoclear bits 16 to 47 hold the token of a mapping log while the image is being written.
    private static final int LOG_TOKEN_SHIFT = 16;

    private static final long LOG_TOKEN = 0xffff_ffffL << LOG_TOKEN_SHIFT;

    /// Returns the token of the image's mapping log, or 0.
    public int logToken() {
        return (int) (autoclear >>> LOG_TOKEN_SHIFT);
    }

    /// Returns a copy with another [#logToken].
    public Features withLogToken(int token) {
        long bits = ((long) token << LOG_TOKEN_SHIFT) & LOG_TOKEN;
        return new Features(incompatible, compatible, (autoclear & ~LOG_TOKEN) | bits);
    }

    /// Whether the bit is set.
    public boolean has(Feature feature) {
        return (field(feature.group()) & feature.mask()) != 0;
    }

    /// Returns a copy with the bit cleared.
    public Features without(Feature feature) {
        return with(feature, false);
    }

    /// Returns a copy with the bit set or cleared.
    public Features with(Feature feature, boolean set) {
        long mask = feature.mask();
        long field = set ? field(feature.group()) | mask : field(feature.group()) & ~mask;
        return switch (feature.group()) {
            case INCOMPATIBLE -> new Features(field, compatible, autoclear);
            case COMPATIBLE -> new Features(incompatible, field, autoclear);
            case AUTOCLEAR -> new Features(incompatible, compatible, field);
        };
    }

    /// Returns the incompatible bits that are not supported.
    public long unknownIncompatible() {
        return incompatible & ~known(Group.INCOMPATIBLE);
    }

    /// Returns a copy without the unsupported autoclear bits.
    public Features withoutUnknownAutoclear() {
        return new Features(incompatible, compatible, autoclear & (known(Group.AUTOCLEAR) | COLO_STAGE));
    }

    private long field(Group group) {
        return switch (group) {
            case INCOMPATIBLE -> incompatible;
            case COMPATIBLE -> compatible;
            case AUTOCLEAR -> autoclear;
        };
    }

    private static long known(Group group) {
        long mask = 0;
        for (Feature feature : Feature.values()) {
            mask |= feature.group() == group ? feature.mask() : 0;
        }
        return mask;
    }
}
