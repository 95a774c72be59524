package dev.lockstep.cli.common;

import dev.lockstep.cluster.catalog.Names;
import picocli.CommandLine.ITypeConverter;
import picocli.CommandLine.TypeConversionException;

/// Reads the value of `--class`. The words `any` and `none` become the empty class.
public final class DriveClassConverter implements ITypeConverter<String> {
    @Override
    public String convert(String text) {
        try {
            Names.checkLabel("drive class", text);
        } catch (IllegalArgumentException e) {
            throw new TypeConversionException(e.getMessage());
        }
        return text.equals("any") || text.equals("none") ? "" : text;
    }
}
