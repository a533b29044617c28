"""Redis's own formats: files of SAVE and the payloads of DUMP, read and written."""
