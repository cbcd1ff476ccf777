"""The sites, the load and the checks of the cases and figures of mirroring."""
