package dev.lockstep.block.filter;

import dev.lockstep.block.WriteRecord;
import java.nio.ByteBuffer;
import java.util.Set;

/// The non-blocking requests that [FilterDevice] can pass to the child without bypassing a subclass.
record FastPaths(boolean reads, boolean writes, boolean starts) {
    private static final ClassValue<FastPaths> BY_CLASS = new ClassValue<>() {
        @Override
        protected FastPaths computeValue(Class<?> type) {
            if (type == FilterDevice.class) {
                return new FastPaths(true, true, true);
            }
            FastPaths inherited = get(type.getSuperclass());
            try {
                boolean seesReads = declares(type, "read", long.class, ByteBuffer.class);
                boolean seesWrites = declares(type, "write", long.class, ByteBuffer.class, Set.class);
                boolean readsNow = declares(type, "readNow", long.class, ByteBuffer.class);
                boolean writesNow = declares(type, "writeNow", long.class, ByteBuffer.class);
                boolean startsNow = declares(type, "startWriteNow", WriteRecord.class, long.class, ByteBuffer.class);
                return new FastPaths(
                        inherited.reads && (!seesReads || readsNow),
                        inherited.writes && (!seesWrites || writesNow),
                        inherited.starts && (!seesWrites || startsNow));
            } catch (NoSuchMethodException | LinkageError _) {
                // A public method of the subclass may name a class of an optional library. Declining is always right.
                return new FastPaths(false, false, false);
            }
        }
    };

    static FastPaths of(Class<? extends FilterDevice> type) {
        return BY_CLASS.get(type);
    }

    private static boolean declares(Class<?> type, String name, Class<?>... parameters) throws NoSuchMethodException {
        return type.getMethod(name, parameters).getDeclaringClass() == type;
    }
}
