package dev.lockstep.cluster.report;

/// The rates of clients' requests, and their mean latency on the clients' host. A latency is 0 without requests.
///
/// @param writeBytesPerSecond includes the ranges that are written as zeroes
public record IoRates(
        double readIops,
        double readBytesPerSecond,
        double readLatencyMs,
        double writeIops,
        double writeBytesPerSecond,
        double writeLatencyMs,
        double flushIops,
        double flushLatencyMs) {
    public static final IoRates IDLE = new IoRates(0, 0, 0, 0, 0, 0, 0, 0);

    /// Returns the rates of both sets of clients together.
    public IoRates plus(IoRates other) {
        return new IoRates(
                readIops + other.readIops,
                readBytesPerSecond + other.readBytesPerSecond,
                mean(readLatencyMs, readIops, other.readLatencyMs, other.readIops),
                writeIops + other.writeIops,
                writeBytesPerSecond + other.writeBytesPerSecond,
                mean(writeLatencyMs, writeIops, other.writeLatencyMs, other.writeIops),
                flushIops + other.flushIops,
                mean(flushLatencyMs, flushIops, other.flushLatencyMs, other.flushIops));
    }

    private static double mean(double one, double oneWeight, double other, double otherWeight) {
        if (oneWeight == 0 || otherWeight == 0) {
            return oneWeight == 0 ? other : one;
        }
        return (one * oneWeight + other * otherWeight) / (oneWeight + otherWeight);
    }

    /// Returns the reads and writes per second.
    public double iops() {
        return readIops + writeIops;
    }
}
