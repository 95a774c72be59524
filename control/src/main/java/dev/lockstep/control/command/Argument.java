package dev.lockstep.control.command;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/// Describes one argument of a [Command], that is, one component of its record.
///
/// @hidden
@SuppressWarnings("InvalidBlockTag")
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.RECORD_COMPONENT)
public @interface Argument {
    /// What it means, in a sentence for people.
    String value();

    /// What it is if it is left out, as JSON; empty if it has to be given, or may be null.
    String otherwise() default "";

    /// What it is called, where the component cannot have that name; empty if it has.
    String name() default "";
}
