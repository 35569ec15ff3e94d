"""Adapters for single libraries. `imports.ADAPTED` lists the import that installs each one."""
