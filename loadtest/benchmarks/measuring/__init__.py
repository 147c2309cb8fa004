"""The parts that the scripts in this folder share."""
