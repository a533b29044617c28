"""The public interface of the library: `Node`, `Group` and the state machine classes."""
