"""models, their requests and cards -> the costs of stages -> a layout -> a serve config"""
