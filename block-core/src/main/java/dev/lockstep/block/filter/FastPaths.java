package dev.lockstep.block.filter;

import java.nio.ByteBuffer;
import java.util.Set;

/// The non-blocking requests that [FilterDevice] can pass to the child without bypassing a subclass.
record FastPaths(boolean reads, boolean writes) {
    private static final ClassValue<FastPaths> BY_CLASS = new ClassValue<>() {
        @Override
        protected FastPaths computeValue(Class<?> type) {
            if (type == FilterDevice.class) {
                return new FastPaths(true, true);
            }
            FastPaths inherited = get(type.getSuperclass());
            try {
                return new FastPaths(
                        inherited.reads && !omitsFastPath(type, "read", long.class, ByteBuffer.class),
                        inherited.writes && !omitsFastPath(type, "write", long.class, ByteBuffer.class, Set.class));
            } catch (NoSuchMethodException | LinkageError _) {
                // A public method of the subclass may name a class of an optional library. Declining is always right.
                return new FastPaths(false, false);
            }
        }
    };

    static FastPaths of(Class<? extends FilterDevice> type) {
        return BY_CLASS.get(type);
    }

    private static boolean omitsFastPath(Class<?> type, String blocking, Class<?>... parameters)
            throws NoSuchMethodException {
        return type.getMethod(blocking, parameters).getDeclaringClass() == type
                && type.getMethod(blocking + "Now", long.class, ByteBuffer.class)
                                .getDeclaringClass()
                        != type;
    }
}
